//! The words of OpenSSL, keytool, pkcs11-tool and AWS's tools, and what does their job here.

use casemate_usage::Vocabulary;

pub(crate) const OTHER_TOOLS: &Vocabulary = &[
    (
        "genrsa genpkey ecparam genkeypair keypairgen genRSAKeyPair genECCKeyPair",
        "see 'casemate key generate-asymmetric-pair --help'",
    ),
    ("genseckey keygen genSymKey", "see 'casemate key generate-symmetric --help'"),
    ("list-objects list-keys findKey", "use 'casemate key list'"),
    ("importkeystore importcert write-object importPrivateKey", "see 'casemate key import --help'"),
    (
        "pubout read-object get-public-key exportPubKey export",
        "see 'casemate key generate-file --help' for a public key, 'casemate key wrap --help' for an extractable key, and 'casemate audit export --help' for the audit logs",
    ),
    ("dgst pkeyutl", "see 'casemate crypto sign --help' or 'casemate crypto verify --help'"),
    ("createUser listUsers changePswd change-pin", "see 'casemate user --help'"),
    ("list-slots getHSMInfo", "use 'casemate cluster status'"),
    (
        "init init-token",
        "'casemate dev up' creates a local cluster; for production, see 'casemate setup --help'",
    ),
    ("pin storepass loginHSM", "to log in, set CASEMATE_ROLE and CASEMATE_PIN=user:password"),
    (
        "config",
        "CASEMATE_CONFIG names the configuration file; to write one, see 'casemate configure --help'",
    ),
    (
        "encrypt decrypt enc req certreq",
        "use OpenSSL, keytool or pkcs11-tool with the PKCS#11 module or the JCE provider",
    ),
    (
        "kms cloudhsmv2 create-cluster describe-clusters",
        "use the AWS CLI, with the endpoint of 'casemate-cloud'",
    ),
];
