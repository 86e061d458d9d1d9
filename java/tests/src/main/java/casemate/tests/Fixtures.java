package casemate.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;

import casemate.jce.CasemateProvider;
import casemate.jce.hsm.Attribute;
import casemate.jce.hsm.Template;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.math.BigInteger;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.Key;
import java.security.KeyFactory;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.Provider;
import java.security.PublicKey;
import java.security.Security;
import java.security.Signature;
import java.security.cert.X509Certificate;
import java.security.interfaces.RSAKey;
import java.security.spec.AlgorithmParameterSpec;
import java.security.spec.ECGenParameterSpec;
import java.time.Duration;
import java.time.Instant;
import java.util.Date;
import java.util.HashMap;
import java.util.Map;
import java.util.Random;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.crypto.Cipher;
import javax.crypto.SecretKey;
import javax.crypto.SecretKeyFactory;
import javax.security.auth.callback.CallbackHandler;
import javax.security.auth.callback.PasswordCallback;
import javax.security.auth.x500.X500Principal;
import org.bouncycastle.cert.jcajce.JcaX509CertificateConverter;
import org.bouncycastle.cert.jcajce.JcaX509v3CertificateBuilder;
import org.bouncycastle.jce.provider.BouncyCastleProvider;
import org.bouncycastle.operator.jcajce.JcaContentSignerBuilder;

/** The provider under test, on the cluster that tests/clients/java-provider/run started, and keys for it. */
final class Fixtures {
  static final CasemateProvider HSM = new CasemateProvider();
  static final Provider BC = new BouncyCastleProvider();
  static final String PIN = System.getenv("CASEMATE_PIN");
  static final String OTHER_PIN = "other:letmein-other";
  static final Path CONFIG = Path.of(System.getenv("CASEMATE_CONFIG"));
  static final Path CA = CONFIG.resolveSibling(configured("ca"));
  private static final Map<String, KeyPair> PAIRS = new HashMap<>();

  static {
    Security.addProvider(HSM);
  }

  private Fixtures() {}

  /** Returns the first string of a key in casemate.toml. */
  static String configured(String key) {
    try {
      return Files.readString(CONFIG).split("(?m)^" + key + " =")[1].split("\"")[1];
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }

  static CallbackHandler handler(String pin) {
    return callbacks -> ((PasswordCallback) callbacks[0]).setPassword(pin.toCharArray());
  }

  static byte[] bytes(int length) {
    byte[] bytes = new byte[length];
    new Random(length).nextBytes(bytes);
    return bytes;
  }

  /** {@code kind} is an algorithm or a curve. */
  static KeyPair softwarePair(String kind) throws Exception {
    if (!PAIRS.containsKey(kind)) {
      PAIRS.put(kind, generate(kind, BC));
    }
    return PAIRS.get(kind);
  }

  static KeyPair hsmPair(String kind) throws Exception {
    return generate(kind, HSM);
  }

  static PrivateKey imported(PrivateKey key) throws Exception {
    return (PrivateKey) KeyFactory.getInstance(key.getAlgorithm(), HSM).translateKey(key);
  }

  static SecretKey imported(SecretKey key, Attribute... flags) throws Exception {
    return SecretKeyFactory.getInstance(key.getAlgorithm(), HSM)
        .generateSecret(Template.flags(flags).with(Attribute.VALUE, key.getEncoded()));
  }

  static KeyStore keyStore() throws Exception {
    KeyStore store = KeyStore.getInstance("Casemate", HSM);
    store.load(null, null);
    return store;
  }

  static Cipher cipher(
      String name, Provider provider, int mode, Key key, AlgorithmParameterSpec spec)
      throws Exception {
    Cipher cipher = Cipher.getInstance(name, provider);
    cipher.init(mode, key, spec);
    return cipher;
  }

  static byte[] sign(Signature signature, PrivateKey key, byte[] data) throws Exception {
    signature.initSign(key);
    signature.update(data);
    return signature.sign();
  }

  static boolean verify(Signature signature, PublicKey key, byte[] data, byte[] signed)
      throws Exception {
    signature.initVerify(key);
    signature.update(data);
    return signature.verify(signed);
  }

  static Date days(int count) {
    return Date.from(Instant.now().plus(Duration.ofDays(count)));
  }

  static X509Certificate[] selfSigned(KeyPair pair, Provider provider) throws Exception {
    X500Principal name = new X500Principal("CN=localhost");
    String algorithm = pair.getPublic() instanceof RSAKey ? "SHA256withRSA" : "SHA256withECDSA";
    var holder =
        new JcaX509v3CertificateBuilder(
                name, BigInteger.ONE, days(-1), days(1), name, pair.getPublic())
            .build(
                new JcaContentSignerBuilder(algorithm)
                    .setProvider(provider)
                    .build(pair.getPrivate()));
    return new X509Certificate[] {new JcaX509CertificateConverter().getCertificate(holder)};
  }

  /** Runs a {@code casemate dev} command on one HSM. */
  static void dev(String command, int hsm) throws Exception {
    Process process =
        new ProcessBuilder(
                "casemate", "dev", command, "--dir", CONFIG.getParent().toString(), "" + hsm)
            .inheritIO()
            .start();
    assertEquals(0, process.waitFor());
  }

  /** Counts the requests that the HSMs have served, including the few that this takes. */
  static long requests() throws Exception {
    ProcessBuilder command = new ProcessBuilder("casemate", "cluster", "status", "--json");
    command.environment().put("CASEMATE_ROLE", "admin");
    command.environment().put("CASEMATE_PIN", "admin:letmein-admin");
    Process process = command.start();
    String status = new String(process.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
    assertEquals(0, process.waitFor());

    Matcher counts = Pattern.compile("\"requests\": *(\\d+)").matcher(status);
    return counts.results().map(it -> Long.valueOf(it.group(1))).reduce(Long::sum).orElseThrow();
  }

  private static KeyPair generate(String kind, Provider provider) throws Exception {
    boolean isCurve = kind.startsWith("secp") || kind.startsWith("brainpool");
    KeyPairGenerator generator = KeyPairGenerator.getInstance(isCurve ? "EC" : kind, provider);
    if (isCurve) {
      generator.initialize(new ECGenParameterSpec(kind));
    } else if (kind.equals("RSA")) {
      generator.initialize(2048);
    }
    return generator.generateKeyPair();
  }
}
