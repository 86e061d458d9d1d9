# Sourced by tests/clients/guides/<program>/run: a fresh cluster of one HSM in a directory of its own, the page
# docs/use/<program>.md as the script of the test, and the few words the tests are written in.
#
#   harness PROGRAM     starts the cluster; sets CASEMATE_CONFIG, MODULE, PIN, ADMIN_PIN, WORK (the current directory)
#   find_openssl_library    lets OpenSSL find our provider and engine, as the packages do
#   page                splits the ```sh blocks of the page; done_page fails unless each of them ran
#   step WHAT           runs the next block in this shell, its output in the file $OUT
#   check WHAT COMMAND  the command must succeed;  refuse WHAT COMMAND  must fail
#   finds WHAT REGEX [FILE]     the output of the last step (or FILE) must match
#   contains, lacks             the same for a fixed string, and for a match that must not be
#   wait_for WHAT COMMAND       until the command succeeds: for conditions, never for a time
#
# CASEMATE_BIN is the directory of the programs (default: the newest of target/debug and target/release), or /usr/bin for the packages.
# CLUSTER_MODE is the mode of the cluster: fips or non-fips (default).
# HSMS is the number of its HSMs (default: 1).
# CASEMATE_PASSWORD_ROUNDS is the cost of a login (default: 1000, because production's would dominate the tests' time).
# CLUSTER_KIND is how it is made: production, as docs/operate/production.md says but without systemd (the default for
# the pages of docs/use); dev, by `casemate dev up`; or hosted, the running cluster whose casemate.toml and
# customerCA.crt are in the directory HOSTED_CLUSTER. `casemate dev kill` and `start` work on the first two.
# CASEMATE_TEST_CONTROL=softhsm runs a test against SoftHSM: a control which tells whether our module or
# the test is at fault.

here=$(cd "$(dirname "${BASH_SOURCE[1]}")" && pwd)
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
target=${CARGO_TARGET_DIR:-$root/target}
checks=0 blocks=0 blocks_run=0

die() { echo "FAILED: $*" >&2; exit 1; }

# Kills what the test started and, after a failure, shows what the operator would look at.
finish() {
    local code=$?
    trap - EXIT
    set +e
    # A step that fails leaves the shell with its own output still redirected.
    exec 1>&"$CONSOLE" 2>&1
    ((code == 0)) || echo "FAILED with exit code $code${LAST:+ in or after $LAST}"
    ((code == 0)) || {
        [[ -s ${OUT:-} ]] && { echo "--- output of the last step or check"; tail -n 40 "$OUT"; }
        for log in "$WORK"/cluster/*/log; do
            [[ -s $log ]] && { echo "--- ${log#"$WORK"/}"; tail -n 40 "$log"; }
        done
    }
    declare -F cleanup >/dev/null && cleanup
    [[ -n ${CONTROL:-} ]] || casemate dev down --dir "$WORK/cluster" >/dev/null 2>&1
    if [[ -n ${KEEP_WORK:-} ]]; then echo "kept $WORK" >&2; else rm -rf "$WORK"; fi
    exit "$code"
}

# Takes a network number M that no other test of this user holds: the ports are fixed, so the address must
# differ. The lock lives as long as this shell or anything it started.
take_network() {
    local locks=${TMPDIR:-/tmp}/casemate-networks-$UID lock
    mkdir -p -m 700 "$locks"
    for NETWORK in $(shuf -i 10-250); do
        exec {lock}>"$locks/$NETWORK"
        if flock -n "$lock" && [[ -z $(ss -Hltn "src 127.$NETWORK.1.1") ]]; then return; fi
        exec {lock}>&-
    done
    die "no free loopback network"
}

start_cluster() {
    local bin=${CASEMATE_BIN:-}
    [[ -n $bin ]] || bin=$(dirname "$(ls -t "$target"/{debug,release}/casemate 2>/dev/null | head -n 1)")
    MODULE=$bin/libcasemate_pkcs11.so
    [[ $bin != /usr/bin ]] || MODULE=/usr/lib/casemate/libcasemate_pkcs11.so
    [[ -x $bin/casemate && -e $MODULE ]] || die "no programs in '$bin': build, or set CASEMATE_BIN"
    export PATH=$bin:$PATH MODULE PIN=app:letmein-app CASEMATE_CONFIG=$WORK/cluster/casemate.toml
    export ADMIN_PIN=admin:letmein-admin CASEMATE_PASSWORD_ROUNDS=${CASEMATE_PASSWORD_ROUNDS:-1000}
    export CASEMATE_TEST_ROUNDS=${CASEMATE_TEST_ROUNDS-1000}
    take_network
    case $here in
        */clients/guides/* | */clients/cloudhsm-cli | */clients/sdk) : "${CLUSTER_KIND:=production}" ;;
    esac
    "start_${CLUSTER_KIND:=dev}_cluster" >"$OUT" 2>&1
    [[ $here/$CLUSTER_KIND != */clients/guides/*/production ]] || add_neighbor >"$OUT" 2>&1
}

# A guide must work on a cluster that is in use, so another user has keys and certificates of each type. Some have the
# labels, ids and subjects that the guides would choose.
add_neighbor() {
    local kind number=0 labels=(ca www signing) label commands=("login --username neighbor --role crypto-user --password letmein-neighbor")
    local subjects=('Release signing' 'Example authority' www.example.com)
    local kinds=('ec --curve prime256v1' 'rsa --modulus-size-bits 2048 --public-exponent 65537' 'ec --curve secp384r1' 'ml-dsa --mldsa-algorithm ML-DSA-44')
    [[ ${CLUSTER_MODE:-} == fips ]] || kinds+=('ec --curve '{secp256k1,brainpoolP256r1,ed25519,x25519})
    as_admin user create --username neighbor --role crypto-user --password letmein-neighbor
    # The quick run keeps the default, which hides other users' objects.
    ((!${CONDITIONS:-0})) || as_admin cluster settings --public-objects certificates

    for kind in "${kinds[@]}"; do
        label=${labels[number]:-neighbor-$number} number=$((number + 1))
        commands+=("key generate-asymmetric-pair $kind --public-label $label --private-label $label --public-attributes id=0x0$number --private-attributes id=0x0$number")
    done
    commands+=("key generate-symmetric "{aes,generic-secret}" --label neighbor --key-length-bytes 32")

    number=0
    for kind in rsa:2048 'ec -pkeyopt ec_paramgen_curve:P-256' ed25519; do
        label=neighbor-${kind%%[: ]*}
        # shellcheck disable=SC2086  # an algorithm with its options
        openssl req -x509 -newkey $kind -nodes -subj "/CN=${subjects[number++ % 3]}" -set_serial 1 -keyout "$WORK/$label.pem" -out "$WORK/$label.crt"
        cat "$WORK/$label.crt" >>"$WORK/$label.pem"
        commands+=("key import private-key --path $WORK/$label.pem --label $label")
    done
    printf '%s\n' "${commands[@]}" | casemate interactive
}

as_admin() { CASEMATE_ROLE=admin CASEMATE_PIN=$ADMIN_PIN casemate "$@"; }

start_dev_cluster() {
    casemate dev up --hsms "${HSMS:-1}" --network "$NETWORK" --dir "$WORK/cluster" --mode "${CLUSTER_MODE:-non-fips}" \
        --admin-password "${ADMIN_PIN#*:}" --user-password "${PIN#*:}"
}

start_hosted_cluster() { cp -r "$HOSTED_CLUSTER" "$WORK/cluster"; }

# The daemons get the configuration that `casemate setup hsm` writes, in the directories of `casemate dev`.
start_production_cluster() {
    local number directory bootstrap ids=() fips=false
    [[ ${CLUSTER_MODE:-} != fips ]] || fips=true
    for ((number = 1; number <= ${HSMS:-1}; number++)); do
        directory=$WORK/cluster/hsm-$number bootstrap="join = { addresses = ['127.$NETWORK.1.1:2224'] }"
        ((number > 1)) || bootstrap="create = { fips_mode = $fips, password_rounds = $CASEMATE_PASSWORD_ROUNDS }"
        mkdir -p "$directory"
        (umask 077 && openssl rand -hex 32 >"$directory/passphrase")
        printf '%s\n' "data_directory = '$directory/data'" "listen = '127.$NETWORK.$number.1:2223'" \
            "peer_listen = '127.$NETWORK.$number.1:2224'" "zone = '$number'" "$bootstrap" \
            "sealing = { provider = 'passphrase', file = '$directory/passphrase' }" >"$directory/hsmd.toml"
        # The subshell keeps the daemon out of this shell's jobs.
        (casemate-hsmd --config "$directory/hsmd.toml" </dev/null >/dev/null 2>>"$directory/log" & echo $! >"$directory/pid")
        wait_for "the start of HSM $number" grep -Eq ' (ready|waiting to join) ' "$directory/log"
        if ((number == 1)); then
            ids+=(--cluster-id "$(grep -oEm 1 'cluster-[a-z0-9]{16}' "$directory/log" | sed -n 1p)")
        else
            ids+=(--hsm "$(grep -oEm 1 'hsm-[a-z0-9]{16}' "$directory/log" | sed -n 1p)")
        fi
    done
    echo "${ADMIN_PIN#*:}" >"$WORK/admin-password"
    casemate setup cluster --address "127.$NETWORK.1.1" "${ids[@]}" --password-file "$WORK/admin-password" --directory "$WORK/setup"
    cp "$WORK"/setup/client/* "$WORK/cluster"
    as_admin user create --username "${PIN%%:*}" --role crypto-user --password "${PIN#*:}"
}

start_control() {
    export CONTROL=softhsm
    mkdir "$WORK/tokens"
    echo "directories.tokendir = $WORK/tokens" >"$WORK/softhsm2.conf"
    export SOFTHSM2_CONF=$WORK/softhsm2.conf MODULE=/usr/lib/softhsm/libsofthsm2.so PIN=app:letmein-app
    softhsm2-util --init-token --free --label casemate --so-pin 12345678 --pin "$PIN" >"$OUT" || die "softhsm2-util"
}

harness() {
    PROGRAM=$1
    exec {CONSOLE}>&2
    WORK=$(mktemp -d "${TMPDIR:-/tmp}/casemate-$PROGRAM.XXXXXX")
    OUT=$WORK/.out
    trap finish EXIT
    trap 'exit 143' TERM INT
    # Nothing of the caller's own set-up may decide a test.
    export HOME=$WORK LC_ALL=C.UTF-8
    unset DISPLAY SSH_AUTH_SOCK GNUPGHOME OPENSSL_CONF PKCS11_MODULE_PATH PKCS11_PROVIDER_MODULE
    if [[ ${CASEMATE_TEST_CONTROL:-} == softhsm ]]; then start_control; else start_cluster; fi
    mkdir "$WORK/work"
    cd "$WORK/work"
    find "$here" -maxdepth 1 -type f ! -name run -exec cp {} . \;
}

# This hides OpenSSL's other modules, such as pkcs11-provider, unless the packages are tested.
find_openssl_library() {
    [[ ${CASEMATE_BIN:-} != /usr/bin ]] || return 0
    export OPENSSL_MODULES=$WORK/openssl OPENSSL_ENGINES=$WORK/openssl
    mkdir "$WORK/openssl"
    for name in casemate cloudhsm; do ln -s "${MODULE%/*}/libcasemate_openssl.so" "$WORK/openssl/$name.so"; done
}

# Reads the blocks of docs/use/NAME.md, by default the program's page. FROM and UNTIL are headings that limit them.
#   page [NAME [FROM [UNTIL]]]
page() {
    PAGE=docs/use/${1:-$PROGRAM}.md
    blocks=$(awk -v dir="$WORK" -v from="${2:-}" -v until="${3:-}" '
        BEGIN { wanted = from == "" }
        !inside && /^## / { if ($0 == "## " from) wanted = 1; if ($0 == "## " until) wanted = 0 }
        /^```/ { if (inside) inside = 0; else if ($0 == "```sh" && wanted) { inside = 1; n++ } ; next }
        inside { print > (dir "/.block-" n) }
        END { print n + 0 }' "$root/$PAGE")
    ((blocks > 0)) || die "no command in $PAGE"
}

step() {
    blocks_run=$((blocks_run + 1))
    ((blocks_run <= blocks)) || die "the page has only $blocks blocks"
    LAST="block $blocks_run of $PAGE: $1"
    if [[ -n ${CONTROL:-} ]]; then  # SoftHSM has no ECDSA with a hash
        sed -i 's/--mechanism ECDSA-SHA256/--mechanism ECDSA/; s/SHA256 --mgf MGF1-SHA256/SHA-1 --mgf MGF1-SHA1/; s/_md:sha256/_md:sha1/g; s/--id 01 --input-file contract.txt/--id 01 --input-file <(openssl dgst -sha256 -binary contract.txt)/' "$WORK/.block-$blocks_run"
    fi
    # In this shell, as a reader would type it: what it exports stays. set -e ends it at the first failure.
    { eval "$(cat "$WORK/.block-$blocks_run")"; } >"$OUT" 2>&1 </dev/null
    echo "   ran $LAST"
}

done_page() {
    ((blocks_run == blocks)) || die "ran $blocks_run of $blocks blocks of the page"
    echo "$PROGRAM: $blocks_run blocks, $checks checks"
}

check() {
    local what=$1
    shift
    "$@" >"$OUT" 2>&1 </dev/null || die "$what: $*"
    checks=$((checks + 1))
    echo "ok $what"
}

refuse() {
    local what=$1
    shift
    if "$@" >"$OUT" 2>&1 </dev/null; then die "$what: succeeded: $*"; fi
    checks=$((checks + 1))
    echo "ok $what"
}

finds() {
    grep -Eq -- "$2" "${3:-$OUT}" || die "$1: no match of '$2'"
    checks=$((checks + 1))
    echo "ok $1"
}

contains() {
    grep -Fq -- "$2" "${3:-$OUT}" || die "$1: no '$2'"
    checks=$((checks + 1))
    echo "ok $1"
}

lacks() {
    if grep -Eq -- "$2" "${3:-$OUT}"; then die "$1: there is a match of '$2'"; fi
    checks=$((checks + 1))
    echo "ok $1"
}

wait_for() {
    local what=$1 tries=300
    shift
    until "$@" >/dev/null 2>&1; do
        ((tries--)) || die "$what did not happen in 30 s"
        sleep 0.1
    done
}

# Below the ephemeral range, so that no connection takes it before the server does, and free on every address.
free_port() {
    local port
    for port in $(shuf -i 20000-32000 -n 20); do
        /usr/bin/python3 -c "import socket; socket.socket().bind(('', $port))" 2>/dev/null && echo "$port" && return
    done
    return 1
}
