package casemate.jce.spi;

import casemate.jce.hsm.Attribute;
import casemate.jce.hsm.Digest;
import casemate.jce.hsm.Mechanism;
import casemate.jce.hsm.Template;
import casemate.jce.key.KeyAlgorithm;
import casemate.jce.key.Token;
import casemate.jce.spi.BlockCipher.Mode;
import casemate.jce.spi.BlockCipher.Padding;
import java.security.Key;
import java.security.Provider;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import javax.crypto.Cipher;

/** The table of a provider's algorithms. */
public final class Services {
  private final Provider provider;
  private final Token token;
  private final List<Provider.Service> services = new ArrayList<>();

  private Services(Provider provider, Token token) {
    this.provider = provider;
    this.token = token;
  }

  public static List<Provider.Service> of(Provider provider, Token token) {
    Services table = new Services(provider, token);
    table.add("KeyStore", () -> new HsmKeyStore(token), "Casemate");
    table.add("SecureRandom", () -> new HsmRandom(token.connection()), "Casemate", "AES-CTR-DRBG");
    table.addKeys();
    table.addSignatures();
    table.addCiphers();
    table.addParameters();
    for (Digest digest : Digest.values()) {
      table.addDigest(digest);
    }
    return table.services;
  }

  private void addKeys() {
    for (KeyAlgorithm algorithm : KeyAlgorithm.values()) {
      if (algorithm.isSecret()) {
        addSecretKey(algorithm, algorithm.standardName, algorithm.defaultLength());
      } else {
        addKeyPair(algorithm, algorithm.standardName);
        algorithm.parameterSets.forEach(name -> addKeyPair(algorithm, name));
      }
    }
    addKeyPair(KeyAlgorithm.EDDSA, "Ed25519");
    add("KeyAgreement", () -> new EcdhAgreement(token, null), "ECDH");
  }

  private void addSecretKey(KeyAlgorithm algorithm, String name, Template length) {
    add("KeyGenerator", () -> new HsmKeyGenerator(token, algorithm, length), name);
    add("SecretKeyFactory", () -> new HsmSecretKeyFactory(token, algorithm), name);
  }

  private void addKeyPair(KeyAlgorithm algorithm, String name) {
    Template set = algorithm.parameterSet(name);
    add("KeyPairGenerator", () -> new HsmKeyPairGenerator(token, algorithm, set), name);
    add("KeyFactory", () -> new HsmKeyFactory(token, algorithm), name);
    if (algorithm == KeyAlgorithm.ML_DSA) {
      add("Signature", () -> new HsmSignature(token, algorithm, Mechanism.ML_DSA, null, set), name);
    }
    if (algorithm == KeyAlgorithm.ML_KEM
        && Class.forName(Cipher.class.getModule(), "javax.crypto.KEM") != null) {
      add("KEM", () -> new MlKem(token, set), name);
    }
  }

  private void addSignatures() {
    addRsaAndEcdsa("NONE", Mechanism.RSA_PKCS, Mechanism.ECDSA, null);
    add("Signature", () -> new PssSignature(token, null), "RSASSA-PSS");
    add("Signature", () -> new EddsaSignature(token, false), "Ed25519", "EdDSA");
    add("Signature", () -> new EddsaSignature(token, true), "Ed25519ph");
    add(
        "Signature",
        () -> new HsmSignature(token, KeyAlgorithm.ML_DSA, Mechanism.ML_DSA_EXTERNAL_MU, null),
        "ML-DSA-EXTERNAL-MU");
    add("Mac", () -> new HsmMac(token, KeyAlgorithm.AES, Mechanism.AES_CMAC, 16), "AESCMAC");
  }

  private void addRsaAndEcdsa(String prefix, Mechanism rsa, Mechanism ecdsa, Digest digest) {
    add(
        "Signature",
        () -> new HsmSignature(token, KeyAlgorithm.RSA, rsa, digest),
        prefix + "withRSA");
    add("Signature", () -> new EcdsaSignature(token, ecdsa, digest), prefix + "withECDSA");
    add(
        "Signature",
        () -> new HsmSignature(token, KeyAlgorithm.EC, ecdsa, digest),
        prefix + "withECDSAinP1363Format");
  }

  private void addCiphers() {
    for (KeyAlgorithm algorithm : List.of(KeyAlgorithm.AES, KeyAlgorithm.DESEDE)) {
      String name = algorithm.standardName;
      addBlockCipher(algorithm, Mode.ECB, Padding.NONE, name + "/ECB/NoPadding");
      addBlockCipher(algorithm, Mode.ECB, Padding.PKCS5, name + "/ECB/PKCS5Padding", name);
      addBlockCipher(algorithm, Mode.CBC, Padding.NONE, name + "/CBC/NoPadding");
      addBlockCipher(algorithm, Mode.CBC, Padding.PKCS5, name + "/CBC/PKCS5Padding");
      addBlockCipher(algorithm, Mode.CBC, Padding.ISO10126, name + "/CBC/ISO10126Padding");
    }
    addBlockCipher(KeyAlgorithm.AES, Mode.CTR, Padding.NONE, "AES/CTR/NoPadding");
    add("Cipher", () -> new GcmCipher(token), "AES/GCM/NoPadding");
    add(
        "Cipher",
        () -> new KeyWrapCipher(token, Mechanism.AES_KEY_WRAP),
        "AESWrap/ECB/NoPadding",
        "AES/KW/NoPadding",
        "AESWrap");
    add(
        "Cipher",
        () -> new KeyWrapCipher(token, Mechanism.AES_KEY_WRAP_PKCS5),
        "AESWrap/ECB/PKCS5Padding");
    add(
        "Cipher",
        () -> new KeyWrapCipher(token, Mechanism.AES_KEY_WRAP_KWP),
        "AESWrap/ECB/ZeroPadding",
        "AES/KWP/NoPadding",
        "AESWrapPad");
    add("Cipher", () -> new RsaCipher(token, RsaCipher.Scheme.RAW, null), "RSA/ECB/NoPadding");
    add(
        "Cipher",
        () -> new RsaCipher(token, RsaCipher.Scheme.PKCS1, null),
        "RSA/ECB/PKCS1Padding",
        "RSA");
    addOaep("OAEPPadding", Digest.SHA1);
  }

  /** Every kind of parameters that the ciphers and signatures take. */
  private void addParameters() {
    for (String name : List.of("AES", "DESede", "GCM", "OAEP")) {
      add("AlgorithmParameters", () -> new LocalParameters(name, "SunJCE"), name);
    }
    add(
        "AlgorithmParameters",
        () -> new LocalParameters("RSASSA-PSS", "SunRsaSign"),
        "RSASSA-PSS",
        "PSS");
  }

  private void addBlockCipher(
      KeyAlgorithm algorithm,
      Mode mode,
      Padding padding,
      String name,
      String... aliases) {
    add("Cipher", () -> new BlockCipher(token, algorithm, mode, padding), name, aliases);
  }

  private void addOaep(String padding, Digest digest) {
    add(
        "Cipher",
        () ->
            new RsaCipher(
                token,
                RsaCipher.Scheme.OAEP,
                RsaCipher.oaep(digest, token.profile().oaepMask(digest))),
        "RSA/ECB/" + padding);
    add(
        "Cipher",
        () ->
            new RsaCipher(
                token, RsaCipher.Scheme.OAEP_WITH_AES_KEY_WRAP, RsaCipher.oaep(digest, digest)),
        "RSAAESWrap/ECB/" + padding);
  }

  /** Adds every algorithm whose name includes the digest. */
  private void addDigest(Digest digest) {
    add(
        "MessageDigest",
        () -> new LocalDigest(digest.newInstance()),
        digest.standardName,
        digest.name());
    addRsaAndEcdsa(digest.name(), digest.rsa, digest.ecdsa, digest);
    add(
        "Signature",
        () -> new PssSignature(token, digest),
        digest + "withRSAandMGF1",
        digest + "withRSA/PSS");
    add("Mac", () -> new Hmac(token, digest), "Hmac" + digest);
    addSecretKey(
        KeyAlgorithm.GENERIC_SECRET,
        "Hmac" + digest,
        Template.EMPTY.with(Attribute.VALUE_LEN, digest.length));
    add("KeyAgreement", () -> new EcdhAgreement(token, digest), "ECDHwithX963" + digest + "KDF");
    addOaep("OAEPWith" + digest.standardName + "AndMGF1Padding", digest);
  }

  private void add(String type, Supplier<Object> constructor, String name, String... aliases) {
    Map<String, String> attributes =
        type.equals("SecureRandom") ? Map.of("ThreadSafe", "true") : null;
    services.add(
        new Provider.Service(
            provider, type, name, Services.class.getName(), List.of(aliases), attributes) {
          @Override
          public Object newInstance(Object parameter) {
            return constructor.get();
          }

          /** Delayed provider selection leaves software keys to software providers. */
          @Override
          public boolean supportsParameter(Object parameter) {
            return parameter instanceof Key key && token.owns(key);
          }
        });
  }
}
