//! The words of OpenSSL, keytool, pkcs11-tool and AWS's tools, and what does their job here.

use casemate_usage::Vocabulary;

pub(crate) const OTHER_TOOLS: &Vocabulary = &[
    (
        "genrsa genpkey ecparam genkeypair keypairgen genRSAKeyPair genECCKeyPair",
        "use 'casemate key generate-asymmetric-pair'",
    ),
    ("genseckey keygen genSymKey", "use 'casemate key generate-symmetric'"),
    ("list-objects list-keys findKey", "use 'casemate key list'"),
    ("importkeystore importcert write-object importPrivateKey", "use 'casemate key import'"),
    (
        "pubout read-object get-public-key exportPubKey export",
        "'casemate key generate-file' exports a public key, 'casemate key wrap' an extractable key, and 'casemate audit export' the audit logs",
    ),
    ("dgst pkeyutl", "use 'casemate crypto sign' or 'casemate crypto verify'"),
    ("createUser listUsers changePswd change-pin", "use 'casemate user'"),
    ("list-slots getHSMInfo", "use 'casemate cluster status'"),
    (
        "init init-token",
        "'casemate dev up' creates a local cluster, and 'casemate setup' a production cluster",
    ),
    ("pin storepass loginHSM", "to log in, set CASEMATE_ROLE and CASEMATE_PIN=user:password"),
    ("config", "CASEMATE_CONFIG names the configuration file, and 'casemate configure' writes it"),
    (
        "encrypt decrypt enc req certreq",
        "use OpenSSL, keytool or pkcs11-tool with the PKCS#11 module or the JCE provider",
    ),
    (
        "kms cloudhsmv2 create-cluster describe-clusters",
        "use the AWS CLI, with the endpoint of 'casemate-cloud'",
    ),
];
