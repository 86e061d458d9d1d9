# What a long-running program meets on a shared cluster. A guide sources this after `harness`.
# The functions take half a minute, and do nothing unless CONDITIONS=1, which `run-all --slow` sets.
#
#   another_user_has LABEL ID   turns public objects on, and gives another user a key pair and a certificate of that name
#   hide_other_users            sets client.public_objects = false
#   endures WHAT PROBE          PROBE uses the running program: it must work again after an outage that outlasts the
#                               client's deadline, and after a password change with an overlap. NEW_PIN is then valid too.
# shellcheck shell=bash

NEW_PIN=${PIN%%:*}:the-next-password

has_conditions() { [[ ${CONDITIONS:-} == 1 && -z ${CONTROL:-} ]]; }

set_client_option() {
    grep -q '^\[client\]' "$CASEMATE_CONFIG" || printf '\n[client]\n' >>"$CASEMATE_CONFIG"
    sed -i "/^\[client\]/a $1" "$CASEMATE_CONFIG"
}

! has_conditions || set_client_option 'deadline_ms = 10000'

another_user_has() {
    has_conditions || return 0
    local pin=other:the-other-password certificate=$WORK/other.der
    local tool=(pkcs11-tool --module "$MODULE" --login --pin "$pin" --label "$1" --id "$2")
    check "public objects are on" as_admin cluster settings --public-objects on
    check "there is another user" as_admin user create --username "${pin%%:*}" --role crypto-user --password "${pin#*:}"
    check "with a key pair named $1" "${tool[@]}" --keypairgen --key-type EC:prime256v1
    OPENSSL_CONF=/dev/null openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout /dev/null \
        -subj /CN=other -outform DER -out "$certificate" 2>"$OUT"
    check "and a certificate" "${tool[@]}" --write-object "$certificate" --type cert
}

hide_other_users() { ! has_conditions || set_client_option 'public_objects = false'; }

each_hsm() {
    local number
    for ((number = 1; number <= ${HSMS:-1}; number++)); do casemate dev "$1" "$number" --dir "$WORK/cluster" || return; done
}

endures() {
    has_conditions || return 0
    local what=$1
    shift
    check "$what works" "$@"
    check "every HSM is killed" each_hsm kill
    refuse "$what fails in the outage" "$@"
    check "the HSMs restart" each_hsm start
    check "$what works after the outage" "$@"
    check "the password changes" as_admin user change-password --username "${PIN%%:*}" --role crypto-user \
        --password "${NEW_PIN#*:}" --overlap 1h
    check "$what works during the overlap" "$@"
    check "every HSM is killed again" each_hsm kill
    check "and restarts" each_hsm start
    check "$what reconnects with its old login" "$@"
}

# A probe of the TLS server on a port, with a handshake for each of several workers.
shakes_hands() {
    OPENSSL_CONF=/dev/null curl -sS --cacert www.crt --no-sessionid --header 'Connection: close' \
        --parallel --parallel-immediate --fail-early "https://localhost:$1/?[1-4]"
}

restore_password() {
    check "the first password is set again" as_admin user change-password --username "${PIN%%:*}" --role crypto-user --password "${PIN#*:}"
}

end_overlap() { as_admin user end-overlap --username "${PIN%%:*}" --role crypto-user; }
