package casemate.tests;

import static casemate.tests.Fixtures.BC;
import static casemate.tests.Fixtures.HSM;
import static casemate.tests.Fixtures.cipher;
import static casemate.tests.Fixtures.selfSigned;
import static casemate.tests.Fixtures.softwarePair;
import static java.security.spec.MGF1ParameterSpec.SHA256;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import casemate.jce.CasemateProvider;
import casemate.jce.hsm.Configuration;
import casemate.jce.hsm.HsmException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.AlgorithmParameters;
import java.security.InvalidKeyException;
import java.security.Provider;
import java.security.spec.AlgorithmParameterSpec;
import java.security.spec.PSSParameterSpec;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.ServiceLoader;
import javax.crypto.Cipher;
import javax.crypto.KeyGenerator;
import javax.crypto.SecretKey;
import javax.crypto.spec.GCMParameterSpec;
import javax.crypto.spec.IvParameterSpec;
import javax.crypto.spec.OAEPParameterSpec;
import javax.crypto.spec.PSource.PSpecified;
import javax.security.auth.login.FailedLoginException;
import javax.security.auth.login.LoginException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class ProviderTest {
  @Test
  void serviceLoaderFindsBothProviders() {
    assertTrue(
        ServiceLoader.load(Provider.class).stream()
            .map(found -> found.get().getName())
            .toList()
            .containsAll(List.of("Casemate", "CloudHSM")));
  }

  @Test
  void algorithmParametersAreEncodedAsTheJdkDoes() throws Exception {
    Map<String, AlgorithmParameterSpec> specs =
        Map.of(
            "AES", new IvParameterSpec(Fixtures.bytes(16)),
            "DESede", new IvParameterSpec(Fixtures.bytes(8)),
            "GCM", new GCMParameterSpec(128, Fixtures.bytes(12)),
            "OAEP", new OAEPParameterSpec("SHA-256", "MGF1", SHA256, PSpecified.DEFAULT),
            "RSASSA-PSS", new PSSParameterSpec("SHA-256", "MGF1", SHA256, 20, 1));
    for (var entry : specs.entrySet()) {
      AlgorithmParameters jdk = AlgorithmParameters.getInstance(entry.getKey());
      jdk.init(entry.getValue());
      AlgorithmParameters decoded = AlgorithmParameters.getInstance(entry.getKey(), HSM);
      decoded.init(jdk.getEncoded());
      AlgorithmParameters ours = AlgorithmParameters.getInstance(entry.getKey(), HSM);
      ours.init(decoded.getParameterSpec(entry.getValue().getClass()));
      assertArrayEquals(jdk.getEncoded(), ours.getEncoded(), entry.getKey());
    }
  }

  @Test
  void loginLogoutAndClose() throws Exception {
    CasemateProvider provider =
        new CasemateProvider("second", inCode().clusterId(Fixtures.configured("id")).build());
    assertThrows(
        FailedLoginException.class,
        () -> provider.login(null, Fixtures.handler("other:wrong-password")));
    assertThrows(
        FailedLoginException.class, () -> provider.login(null, Fixtures.handler("no colon")));
    provider.login(null, Fixtures.handler(Fixtures.OTHER_PIN));
    assertThrows(LoginException.class, () -> provider.login(null, Fixtures.handler(Fixtures.PIN)));
    KeyGenerator generator = KeyGenerator.getInstance("AES", provider);
    SecretKey key = generator.generateKey();
    assertThrows(
        InvalidKeyException.class, () -> cipher("AES", HSM, Cipher.ENCRYPT_MODE, key, null));

    provider.logout();
    assertTrue(assertThrows(HsmException.class, generator::generateKey).needsLogin());
    provider.login(null, Fixtures.handler(Fixtures.OTHER_PIN));
    assertThrows(
        HsmException.class,
        () -> cipher("AES", provider, Cipher.ENCRYPT_MODE, key, null).doFinal());
    provider.close();
    assertEquals(
        "the provider is closed",
        assertThrows(HsmException.class, generator::generateKey).getMessage());
  }

  @Test
  void aWrongImplicitPasswordIsSentOnlyOnce() throws Exception {
    KeyGenerator generator = KeyGenerator.getInstance("AES", new CasemateProvider());
    System.setProperty("HSM_USER", "other");
    System.setProperty("HSM_PASSWORD", "wrong-password");
    try {
      // This many real attempts would be throttled beyond the deadline.
      for (int i = 0; i < 100; i++) {
        assertTrue(assertThrows(HsmException.class, generator::generateKey).isBadCredentials());
      }
      System.setProperty("HSM_PASSWORD", "letmein-other");
      assertNotNull(generator.generateKey());
    } finally {
      System.clearProperty("HSM_USER");
      System.clearProperty("HSM_PASSWORD");
    }
  }

  @Test
  void badConfigurationsNameTheirCause(@TempDir Path directory) throws Exception {
    expectFailure("missing.toml", Configuration.file(directory.resolve("missing.toml")));
    expectFailure("cluster.id", inCode().clusterId("\"\n[client]").build());
    expectFailure("not trusted", inCode().clusterKeySha256("00".repeat(32)).build());
    Path foreignCa =
        Files.writeString(
            directory.resolve("ca.pem"),
            "-----BEGIN CERTIFICATE-----\n"
                + Base64.getMimeEncoder()
                    .encodeToString(selfSigned(softwarePair("RSA"), BC)[0].getEncoded())
                + "\n-----END CERTIFICATE-----\n");
    expectFailure(
        "not trusted", Configuration.builder(foreignCa, Fixtures.configured("addresses")).build());
  }

  private static Configuration.Builder inCode() {
    return Configuration.builder(Fixtures.CA, Fixtures.configured("addresses"))
        .deadline(Duration.ofSeconds(60));
  }

  private static void expectFailure(String text, Configuration configuration) {
    String message =
        assertThrows(
                LoginException.class,
                () -> new CasemateProvider("bad", configuration).login(null, null))
            .getMessage();
    assertTrue(message.contains(text), message);
  }
}
