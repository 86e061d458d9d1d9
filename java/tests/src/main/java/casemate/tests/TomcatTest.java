package casemate.tests;

import static casemate.tests.Fixtures.HSM;
import static casemate.tests.Fixtures.hsmPair;
import static casemate.tests.Fixtures.keyStore;
import static casemate.tests.Fixtures.selfSigned;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import casemate.jce.CasemateProvider;
import casemate.jce.hsm.Configuration;
import casemate.jce.hsm.Template;
import com.amazonaws.cloudhsm.jce.provider.CloudHsmProvider;
import jakarta.servlet.http.HttpServlet;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.io.OutputStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyPair;
import java.security.KeyStore;
import java.security.Provider;
import java.security.Security;
import java.security.UnrecoverableKeyException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.logging.Level;
import java.util.logging.Logger;
import javax.crypto.KeyGenerator;
import javax.crypto.SecretKey;
import javax.net.ssl.KeyManager;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.TrustManagerFactory;
import org.apache.catalina.connector.Connector;
import org.apache.catalina.startup.Tomcat;
import org.apache.tomcat.util.net.SSLHostConfig;
import org.apache.tomcat.util.net.SSLHostConfigCertificate;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class TomcatTest {
  private static final Logger LOG = Logger.getLogger("org.apache");

  private final AtomicBoolean running = new AtomicBoolean(true);

  private record Client(Future<?> task, Semaphore completed) {
    void awaitMoreRequests() throws Exception {
      completed.drainPermits();
      while (!completed.tryAcquire(3, 100, TimeUnit.MILLISECONDS)) {
        if (task.isDone()) {
          task.get();
        }
      }
    }
  }

  private static final class Greeting extends HttpServlet {
    private static final long serialVersionUID = 1L;

    @Override
    protected void doGet(HttpServletRequest request, HttpServletResponse response)
        throws IOException {
      response.getWriter().print("hello");
    }
  }

  @Test
  void noRequestFailsWhileEachHsmIsKilled(@TempDir Path directory) throws Exception {
    Tomcat tomcat = server(directory);
    for (String kind : List.of("RSA", "secp256r1")) {
      KeyPair pair = hsmPair(kind);
      keyStore().setKeyEntry("tomcat-" + kind, pair.getPrivate(), null, selfSigned(pair, HSM));
      tomcat.getService().addConnector(connector("tomcat-" + kind));
    }
    TrustManagerFactory trust = TrustManagerFactory.getInstance("PKIX");
    trust.init(keyStore());
    tomcat.start();
    ExecutorService threads = Executors.newCachedThreadPool();
    try {
      List<Client> clients = new ArrayList<>();
      for (Connector connector : tomcat.getService().findConnectors()) {
        for (String protocol : List.of("TLSv1.2", "TLSv1.3")) {
          Semaphore completed = new Semaphore(0);
          clients.add(
              new Client(
                  threads.submit(
                      () -> {
                        while (running.get()) {
                          request(connector.getLocalPort(), protocol, trust);
                          completed.release();
                        }
                        return null;
                      }),
                  completed));
        }
      }
      for (int hsm = 1; hsm <= 3; hsm++) {
        awaitProgress(clients);
        Fixtures.dev("kill", hsm);
        try {
          awaitProgress(clients);
        } finally {
          Fixtures.dev("start", hsm);
        }
      }
      running.set(false);
      for (Client client : clients) {
        client.task().get();
      }
    } finally {
      running.set(false);
      threads.shutdown();
      tomcat.stop();
      tomcat.destroy();
    }
  }

  /** In first place, a provider also receives JSSE's requests for randomness and ephemeral keys. */
  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void theProviderMayComeFirst(boolean aws, @TempDir Path directory) throws Exception {
    KeyPair pair = hsmPair("secp256r1");
    keyStore().setKeyEntry("first", pair.getPrivate(), null, selfSigned(pair, HSM));
    Provider first =
        aws ? new CloudHsmProvider() : new CasemateProvider("first", Configuration.standard());
    Tomcat tomcat = server(directory);
    tomcat.getService().addConnector(connector("first"));
    assertEquals(1, Security.insertProviderAt(first, 1));
    try {
      TrustManagerFactory trust = TrustManagerFactory.getInstance("PKIX");
      trust.init(keyStore());
      tomcat.start();
      request(tomcat.getConnector().getLocalPort(), "TLSv1.2", trust);
      request(tomcat.getConnector().getLocalPort(), "TLSv1.3", trust);
    } finally {
      Security.removeProvider(first.getName());
      tomcat.stop();
      tomcat.destroy();
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"Casemate", "CloudHSM"})
  void twoKeysWithOneLabelLeaveTheOtherAliasesUsable(String type, @TempDir Path directory)
      throws Exception {
    Provider provider = type.equals("Casemate") ? HSM : new CloudHsmProvider();
    boolean added = Security.addProvider(provider) != -1;
    KeyGenerator generator = KeyGenerator.getInstance("AES", HSM);
    generator.init(Template.token("twins"));
    List<SecretKey> twins = List.of(generator.generateKey(), generator.generateKey());
    Tomcat tomcat = server(directory);
    try {
      KeyStore store = KeyStore.getInstance(type, provider);
      store.load(null, null);
      KeyPair pair = Fixtures.softwarePair("secp256r1");
      char[] password = "changeit".toCharArray();
      store.setKeyEntry(type, pair.getPrivate(), password, selfSigned(pair, Fixtures.BC));
      Path file = directory.resolve("keystore");
      try (OutputStream output = Files.newOutputStream(file)) {
        store.store(output, password);
      }
      assertFalse(Collections.list(store.aliases()).contains("twins"));
      assertEquals(Collections.list(store.aliases()).size(), store.size());
      assertThrows(UnrecoverableKeyException.class, () -> store.getKey("twins", null));

      tomcat.getService().addConnector(connector(type, type, file.toString()));
      TrustManagerFactory trust = TrustManagerFactory.getInstance("PKIX");
      trust.init(store);
      tomcat.start();
      request(tomcat.getConnector().getLocalPort(), "TLSv1.3", trust);
    } finally {
      tomcat.stop();
      tomcat.destroy();
      for (SecretKey twin : twins) {
        twin.destroy();
      }
      if (added) {
        Security.removeProvider(provider.getName());
      }
    }
  }

  private static Tomcat server(Path directory) {
    Tomcat tomcat = new Tomcat();
    LOG.setLevel(Level.SEVERE);
    tomcat.setBaseDir(directory.toString());
    Tomcat.addServlet(tomcat.addContext("", null), "greeting", new Greeting()).addMapping("/");
    return tomcat;
  }

  private static void awaitProgress(List<Client> clients) throws Exception {
    for (Client client : clients) {
      client.awaitMoreRequests();
    }
  }

  /** The settings of the server.xml in docs/use/jce.md. */
  private static Connector connector(String alias) {
    return connector(alias, "Casemate", "");
  }

  private static Connector connector(String alias, String type, String file) {
    SSLHostConfig host = new SSLHostConfig();
    SSLHostConfigCertificate certificate =
        new SSLHostConfigCertificate(host, SSLHostConfigCertificate.Type.UNDEFINED);
    certificate.setCertificateKeystoreType(type);
    certificate.setCertificateKeystoreFile(file);
    certificate.setCertificateKeyAlias(alias);
    host.addCertificate(certificate);
    Connector connector = new Connector();
    connector.setPort(0);
    connector.setProperty("address", "127.0.0.1");
    connector.setProperty("SSLEnabled", "true");
    connector.addSslHostConfig(host);
    return connector;
  }

  /** A new context cannot resume a session, so every request needs a signature from an HSM. */
  private static void request(int port, String protocol, TrustManagerFactory trust)
      throws Exception {
    SSLContext context = SSLContext.getInstance(protocol);
    context.init(new KeyManager[0], trust.getTrustManagers(), null);
    try (SSLSocket socket =
        (SSLSocket) context.getSocketFactory().createSocket("127.0.0.1", port)) {
      socket.setSoTimeout(120_000);
      socket.getOutputStream().write("GET / HTTP/1.0\r\n\r\n".getBytes(StandardCharsets.UTF_8));
      assertEquals(protocol, socket.getSession().getProtocol());
      String response = new String(socket.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
      assertTrue(response.startsWith("HTTP/1.1 200") && response.endsWith("hello"), response);
    }
  }
}
