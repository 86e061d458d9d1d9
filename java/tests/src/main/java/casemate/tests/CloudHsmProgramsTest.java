package casemate.tests;

import static casemate.tests.Fixtures.bytes;
import static casemate.tests.Fixtures.selfSigned;
import static casemate.tests.Fixtures.sign;
import static casemate.tests.Fixtures.softwarePair;
import static casemate.tests.Fixtures.verify;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import casemate.jce.hsm.Attribute;
import casemate.jce.hsm.Template;
import casemate.jce.key.HsmKey;
import com.amazonaws.cloudhsm.jce.jni.exception.AddAttributeException;
import com.amazonaws.cloudhsm.jce.jni.exception.KeyUsageException;
import com.amazonaws.cloudhsm.jce.provider.CloudHsmProvider;
import com.amazonaws.cloudhsm.jce.provider.attributes.EcParams;
import com.amazonaws.cloudhsm.jce.provider.attributes.KeyAttribute;
import com.amazonaws.cloudhsm.jce.provider.attributes.KeyAttributesMap;
import com.amazonaws.cloudhsm.jce.provider.attributes.KeyAttributesMapBuilder;
import com.amazonaws.cloudhsm.jce.provider.attributes.KeyPairAttributesMap;
import com.amazonaws.cloudhsm.jce.provider.attributes.KeyPairAttributesMapBuilder;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.InetAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.KeyStore;
import java.security.KeyStoreException;
import java.security.PrivateKey;
import java.security.Provider;
import java.security.Security;
import java.security.Signature;
import java.security.cert.Certificate;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.jar.JarFile;
import javax.crypto.KeyAgreement;
import javax.crypto.Mac;
import javax.crypto.SecretKey;
import javax.crypto.SecretKeyFactory;
import javax.crypto.spec.SecretKeySpec;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLServerSocket;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.TrustManagerFactory;
import javax.security.auth.Destroyable;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** What AWS's guide and programs written for AWS expect, with the provider installed last. */
class CloudHsmProgramsTest {
  private static final char[] PASSWORD = "secret".toCharArray();
  private static CloudHsmProvider provider;

  @BeforeAll
  static void install() throws Exception {
    provider = new CloudHsmProvider();
    Security.addProvider(provider);
  }

  @AfterAll
  static void remove() {
    Security.removeProvider(CloudHsmProvider.PROVIDER_NAME);
  }

  @Test
  void storeMakesSessionKeysPermanent() throws Exception {
    SecretKey secret = aes(provider, "stored-secret");
    KeyPair pair = pair("EC", "stored-pair");
    Certificate[] chain = selfSigned(pair, provider);
    KeyStore store = load(provider, null);
    store.setKeyEntry("stored-secret", secret, PASSWORD, null);
    store.setKeyEntry("stored-pair", pair.getPrivate(), PASSWORD, chain);
    store.setKeyEntry("withdrawn", aes(provider, "withdrawn"), PASSWORD, null);
    store.deleteEntry("withdrawn");
    // Another provider has another login, and sees only what another process would.
    assertNull(load(new CloudHsmProvider(), null).getKey("stored-secret", null));

    save(store);
    store.setKeyEntry("stored-pair", pair.getPrivate(), PASSWORD, chain);
    // Only a login after a write is sure to see it at once.
    Provider next = new CloudHsmProvider();
    KeyStore reopened = load(next, save(store));
    assertArrayEquals(
        mac(provider, secret), mac(next, (SecretKey) reopened.getKey("stored-secret", null)));
    assertArrayEquals(
        mac(provider, secret), mac(provider, (SecretKey) store.getKey("stored-secret", null)));
    assertArrayEquals(chain, reopened.getCertificateChain("stored-pair"));
    PrivateKey stored = (PrivateKey) reopened.getKey("stored-pair", null);
    byte[] signed = sign(Signature.getInstance("SHA256withECDSA", next), stored, bytes(9));
    assertTrue(verify(Signature.getInstance("SHA256withECDSA"), pair.getPublic(), bytes(9), signed));
    assertFalse(reopened.containsAlias("withdrawn"));

    KeyStore rival = load(next, null);
    SecretKey duplicate = aes(next, "stored-secret");
    rival.setKeyEntry("stored-secret", duplicate, PASSWORD, null);
    assertThrows(IOException.class, () -> save(rival));
    assertNotNull(store.getKey("stored-secret", null));
  }

  @Test
  void anAliasInTheFileOrInTheHsmIsTaken() throws Exception {
    KeyPair pair = pair("EC", "taken");
    Certificate[] chain = selfSigned(pair, provider);
    KeyStore store = load(provider, null);
    store.setCertificateEntry("authority", chain[0]);
    for (String alias : List.of("taken", "authority")) {
      assertThrows(KeyStoreException.class, () -> store.setCertificateEntry(alias, chain[0]));
    }
    assertThrows(
        KeyStoreException.class,
        () -> store.setKeyEntry("authority", new SecretKeySpec(bytes(16), "AES"), null, null));
    store.setKeyEntry("taken", pair.getPrivate(), PASSWORD, chain);
    ((Destroyable) pair.getPrivate()).destroy();

    KeyStore reopened = load(new CloudHsmProvider(), save(store));
    assertTrue(reopened.isKeyEntry("taken") && reopened.isCertificateEntry("authority"));
    assertTrue(Collections.list(reopened.aliases()).containsAll(List.of("taken", "authority")));
    assertNull(reopened.getKey("taken", null));
    reopened.deleteEntry("taken");
    assertFalse(reopened.containsAlias("taken"));
  }

  @Test
  void anAesKeyComputesTheHmacOfItsBytes() throws Exception {
    SecretKey key = aes(provider, "hmac");
    for (String name : List.of("HmacSHA1", "HmacSHA256", "HmacSHA384", "HmacSHA512")) {
      Mac hsm = Mac.getInstance(name, provider);
      Mac software = Mac.getInstance(name, "SunJCE");
      hsm.init(key);
      software.init(new SecretKeySpec(bytes(32), name));
      assertArrayEquals(software.doFinal(bytes(9)), hsm.doFinal(bytes(9)));
    }
  }

  @Test
  void aForbiddenUseIsAKeyUsageException() throws Exception {
    KeyPairAttributesMap attributes = new KeyPairAttributesMap();
    attributes.putPrivate(KeyAttribute.SIGN, false);
    PrivateKey key = generate("EC", attributes).getPrivate();
    Signature signature = Signature.getInstance("SHA256withECDSA", provider);
    assertThrows(KeyUsageException.class, () -> sign(signature, key, bytes(9)));
  }

  @Test
  void aKeySelectsItsProvider() throws Exception {
    for (String name : List.of("SHA256withECDSA", "NONEwithECDSA", "SHA256withRSA", "Ed25519")) {
      KeyPair pair = pair(name.replaceAll(".*with|DSA", ""), "");
      Signature signer = Signature.getInstance(name);
      byte[] signed = sign(signer, pair.getPrivate(), bytes(32));
      assertEquals(provider, signer.getProvider());
      assertTrue(verify(Signature.getInstance(name), pair.getPublic(), bytes(32), signed));
    }
    KeyPairAttributesMap attributes = new KeyPairAttributesMap();
    attributes.putPrivate(KeyAttribute.DERIVE, true);
    KeyAgreement agreement = KeyAgreement.getInstance("ECDH");
    agreement.init(generate("EC", attributes).getPrivate());
    assertEquals(provider, agreement.getProvider());
  }

  @Test
  void anEcKeyAuthenticatesATlsClient() throws Exception {
    KeyPair client = pair("EC", "tls-client");
    Certificate[] clientChain = selfSigned(client, provider);
    KeyStore clientKeys = load(provider, null);
    clientKeys.setKeyEntry("tls-client", client.getPrivate(), PASSWORD, clientChain);
    KeyPair server = softwarePair("RSA");
    Certificate[] serverChain = selfSigned(server, Fixtures.BC);
    KeyStore serverKeys = KeyStore.getInstance("PKCS12");
    serverKeys.load(null, null);
    serverKeys.setKeyEntry("server", server.getPrivate(), PASSWORD, serverChain);
    SSLContext serving = tls(serverKeys, clientChain[0]);
    SSLContext connecting = tls(clientKeys, serverChain[0]);

    InetAddress loopback = InetAddress.getLoopbackAddress();
    for (String protocol : List.of("TLSv1.2", "TLSv1.3")) {
      try (var listener =
              (SSLServerSocket) serving.getServerSocketFactory().createServerSocket(0, 1, loopback);
          var socket =
              (SSLSocket)
                  connecting.getSocketFactory().createSocket(loopback, listener.getLocalPort())) {
        listener.setNeedClientAuth(true);
        var presented =
            new FutureTask<>(
                () -> {
                  try (var accepted = (SSLSocket) listener.accept()) {
                    accepted.getInputStream().read();
                    return accepted.getSession().getPeerCertificates();
                  }
                });
        new Thread(presented).start();
        socket.setEnabledProtocols(new String[] {protocol});
        socket.getOutputStream().write(1);
        assertArrayEquals(clientChain, presented.get(2, TimeUnit.MINUTES));
      }
    }
  }

  @Test
  void configureJceSwitchesClearKeyExtraction(@TempDir Path directory) throws Exception {
    Path config = directory.resolve("casemate.toml");
    String address = Fixtures.configured("addresses");
    configure(config, "-a", address, "--hsm-ca-cert", Fixtures.CA.toString());
    assertNull(aes(provider.configure(config.toString()), "").getEncoded());
    configure(config, "--enable-clear-key-extraction-in-software");
    assertArrayEquals(bytes(32), aes(provider.configure(config.toString()), "").getEncoded());
    configure(config, "--disable-clear-key-extraction-in-software");
    assertNull(aes(provider.configure(config.toString()), "").getEncoded());
  }

  /** Each provider object has its own login, as each start of a program does. */
  @Test
  void aKeyThatIsSetAtEachStartNeedsUnstoredSessionKeys(@TempDir Path directory) throws Exception {
    Path config = directory.resolve("casemate.toml");
    String address = Fixtures.configured("addresses");
    configure(config, "-a", address, "--hsm-ca-cert", Fixtures.CA.toString());
    SecretKey software = new SecretKeySpec(bytes(32), "AES");
    Callable<KeyStore> start =
        () -> {
          KeyStore store = load(provider.configure(config.toString()), null);
          store.setKeyEntry("at-each-start", software, PASSWORD, null);
          return store;
        };
    start.call();
    String refusal = assertThrows(KeyStoreException.class, start::call).getMessage();
    assertTrue(refusal.contains("configure-jce --unstored-keys session"), refusal);

    configure(config, "--unstored-keys", "session");
    assertTrue(assertThrows(KeyStoreException.class, start::call).getMessage().contains("delete"));
    ((Destroyable) load(new CloudHsmProvider(), null).getKey("at-each-start", null)).destroy();
    start.call();
    KeyStore second = start.call();
    byte[] expected = mac(provider, aes(provider, ""));
    assertArrayEquals(
        expected, mac(second.getProvider(), (SecretKey) second.getKey("at-each-start", null)));
    assertNull(load(new CloudHsmProvider(), null).getKey("at-each-start", null));

    KeyPair pair = softwarePair("secp256r1");
    second.setKeyEntry("unstored-pair", pair.getPrivate(), PASSWORD, selfSigned(pair, Fixtures.BC));
    second.setKeyEntry("unstored-copy", aes(second.getProvider(), "original"), PASSWORD, null);
    assertFalse(load(new CloudHsmProvider(), null).containsAlias("unstored-copy"));
    Provider next = new CloudHsmProvider();
    KeyStore reopened = load(next, save(second));
    for (String alias : List.of("at-each-start", "unstored-copy")) {
      assertArrayEquals(expected, mac(next, (SecretKey) reopened.getKey(alias, null)));
    }
    assertTrue(reopened.getEntry("unstored-pair", null) instanceof KeyStore.PrivateKeyEntry);

    configure(config, "--unstored-keys", "token");
    load(provider.configure(config.toString()), null).setKeyEntry("at-once", software, null, null);
    assertNotNull(load(new CloudHsmProvider(), null).getKey("at-once", null));
  }

  @Test
  void aPropertySelectsUnstoredSessionKeys() throws Exception {
    SecretKey software = new SecretKeySpec(bytes(32), "AES");
    KeyStore store = load(provider, null);
    try {
      System.setProperty("casemate.unstoredKeys", "sesion");
      assertThrows(KeyStoreException.class, () -> store.setKeyEntry("held", software, null, null));
      System.setProperty("casemate.unstoredKeys", "session");
      store.setKeyEntry("held", software, null, null);
    } finally {
      System.clearProperty("casemate.unstoredKeys");
    }
    assertNotNull(store.getKey("held", null));
    assertNull(load(new CloudHsmProvider(), null).getKey("held", null));
  }

  @Test
  void thePairBuilderTakesSingleAttributesBesideMaps() throws Exception {
    KeyAttributesMap usage = new KeyAttributesMapBuilder().put(KeyAttribute.DERIVE, true).build();
    KeyPairAttributesMapBuilder builder =
        new KeyPairAttributesMapBuilder()
            .withPublic(KeyAttribute.LABEL, "built-public")
            .withPrivate(KeyAttribute.EXTRACTABLE, false)
            .withPrivate(usage);
    KeyPair pair = generate("EC", builder.build());
    Template attributes = ((HsmKey) pair.getPrivate()).attributes();
    assertTrue(attributes.flag(Attribute.DERIVE) && !attributes.flag(Attribute.EXTRACTABLE));
    assertEquals(pair.getPublic(), load(provider, null).getKey("built-public", null));
    assertFalse(usage.containsKey(KeyAttribute.EXTRACTABLE));
    assertThrows(AddAttributeException.class, () -> builder.withPublic(KeyAttribute.TOKEN, "yes"));
  }

  @Test
  void theJarIsSelfContained(@TempDir Path directory) throws Exception {
    Path built =
        Path.of(CloudHsmProvider.class.getProtectionDomain().getCodeSource().getLocation().toURI());
    Path jar = Files.copy(built, directory.resolve("cloudhsm-jce-5.16.2.jar"));
    try (JarFile file = new JarFile(jar.toFile())) {
      assertTrue(file.stream().noneMatch(entry -> entry.getName().endsWith("pom.xml")));
    }
    Path program = directory.resolve("Random.java");
    Files.writeString(
        program,
        """
        class Random {
          public static void main(String[] arguments) throws Exception {
            var provider = new com.amazonaws.cloudhsm.jce.provider.CloudHsmProvider();
            java.security.SecureRandom.getInstance("AES-CTR-DRBG", provider).nextLong();
          }
        }
        """);
    String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
    run(new ProcessBuilder(java, "-XX:TieredStopAtLevel=1", "-cp", "" + jar, "" + program));
  }

  private static void configure(Path config, String... options) throws Exception {
    ProcessBuilder command = new ProcessBuilder("casemate", "configure", "--config", "" + config);
    command.command().addAll(List.of(options));
    run(command);
  }

  private static void run(ProcessBuilder command) throws Exception {
    assertEquals(0, command.inheritIO().start().waitFor());
  }

  private static SSLContext tls(KeyStore keys, Certificate peer) throws Exception {
    KeyStore trusted = KeyStore.getInstance("PKCS12");
    trusted.load(null, null);
    trusted.setCertificateEntry("peer", peer);
    TrustManagerFactory trust = TrustManagerFactory.getInstance("PKIX");
    trust.init(trusted);
    KeyManagerFactory identity = KeyManagerFactory.getInstance("PKIX");
    identity.init(keys, PASSWORD);
    SSLContext context = SSLContext.getInstance("TLS");
    context.init(identity.getKeyManagers(), trust.getTrustManagers(), null);
    return context;
  }

  private static KeyStore load(Provider from, byte[] file) throws Exception {
    KeyStore store = KeyStore.getInstance(CloudHsmProvider.CLOUDHSM_KEYSTORE_TYPE, from);
    store.load(file == null ? null : new ByteArrayInputStream(file), PASSWORD);
    return store;
  }

  private static byte[] save(KeyStore store) throws Exception {
    ByteArrayOutputStream file = new ByteArrayOutputStream();
    store.store(file, PASSWORD);
    return file.toByteArray();
  }

  private static SecretKey aes(Provider in, String label) throws Exception {
    KeyAttributesMap attributes = new KeyAttributesMap();
    attributes.put(KeyAttribute.LABEL, label);
    attributes.put(KeyAttribute.VALUE, bytes(32));
    return SecretKeyFactory.getInstance("AES", in).generateSecret(attributes);
  }

  private static byte[] mac(Provider in, SecretKey key) throws Exception {
    Mac mac = Mac.getInstance("AESCMAC", in);
    mac.init(key);
    return mac.doFinal(bytes(9));
  }

  private static KeyPair pair(String algorithm, String label) throws Exception {
    KeyPairAttributesMap attributes = new KeyPairAttributesMap();
    attributes.putPrivate(KeyAttribute.LABEL, label);
    return generate(algorithm, attributes);
  }

  private static KeyPair generate(String algorithm, KeyPairAttributesMap attributes)
      throws Exception {
    if (algorithm.equals("EC")) {
      attributes.putPublic(KeyAttribute.EC_PARAMS, EcParams.EC_CURVE_PRIME256);
    } else if (algorithm.equals("RSA")) {
      attributes.putPublic(KeyAttribute.MODULUS_BITS, 2048);
    }
    KeyPairGenerator generator = KeyPairGenerator.getInstance(algorithm, provider);
    generator.initialize(attributes);
    return generator.generateKeyPair();
  }
}
