package casemate.tests;

import static casemate.tests.Fixtures.BC;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import casemate.jce.CasemateProvider;
import casemate.jce.hsm.Template;
import casemate.jce.key.HsmKey;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.KeyStore;
import java.security.KeyStoreException;
import java.security.cert.Certificate;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.logging.Level;
import java.util.logging.Logger;
import javax.crypto.KeyGenerator;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/** A key entry stays usable while several clients set it. */
class ReplacementTest {
  private static final Logger LOG = Logger.getLogger("casemate.jce");
  private static final String ALIAS = "replaced";
  private static final int ROUNDS = 5;

  private final ExecutorService threads = Executors.newCachedThreadPool();
  private final List<CasemateProvider> providers = new ArrayList<>();

  @AfterEach
  void cleanUp() throws Exception {
    LOG.setLevel(null);
    LOG.setFilter(null);
    threads.shutdownNow();
    open().deleteEntry(ALIAS);
    providers.forEach(CasemateProvider::close);
  }

  @Test
  void twoClientsThatSetOneAliasAtOnceLeaveOneKey() throws Exception {
    List<KeyStore> stores = List.of(open(), open());
    for (int round = 0; round < ROUNDS; round++) {
      CyclicBarrier start = new CyclicBarrier(stores.size());
      List<Callable<Boolean>> writers = new ArrayList<>();
      for (KeyStore store : stores) {
        KeyPair pair = newPair();
        Certificate[] chain = Fixtures.selfSigned(pair, BC);
        writers.add(
            () -> {
              start.await();
              return tryToSet(store, pair, chain);
            });
      }

      List<Future<Boolean>> results = threads.invokeAll(writers);

      assertTrue(results.get(0).get() | results.get(1).get());
      CasemateProvider reader = (CasemateProvider) open().getProvider();
      assertEquals(1, reader.findKeys(Template.token(ALIAS)).size());
    }
  }

  @Test
  void aReaderWaitsForAReplacementThatIsInProgress() throws Exception {
    KeyStore writer = open();
    set(writer);
    HsmKey old = (HsmKey) writer.getKey(ALIAS, null);
    KeyGenerator generator = KeyGenerator.getInstance("AES", writer.getProvider());
    generator.init(Template.token(ALIAS));
    HsmKey replacement = (HsmKey) generator.generateKey();
    KeyStore reader = open();

    // The old key goes as soon as the reader has found both.
    LOG.setLevel(Level.FINER);
    LOG.setFilter(
        record -> {
          if (record.getLevel() == Level.FINER
              && record.getParameters()[0].equals(replacement.object().number())) {
            LOG.setFilter(null);
            assertDoesNotThrow(old::destroy);
          }
          return true;
        });

    assertEquals(replacement.object(), ((HsmKey) reader.getKey(ALIAS, null)).object());
  }

  private static void set(KeyStore store) throws Exception {
    KeyPair pair = newPair();
    assertTrue(tryToSet(store, pair, Fixtures.selfSigned(pair, BC)));
  }

  private static boolean tryToSet(KeyStore store, KeyPair pair, Certificate[] chain) {
    try {
      store.setKeyEntry(ALIAS, pair.getPrivate(), null, chain);
      return true;
    } catch (KeyStoreException refusal) {
      return false;
    }
  }

  private static KeyPair newPair() throws Exception {
    KeyPairGenerator generator = KeyPairGenerator.getInstance("EC", BC);
    generator.initialize(256);
    return generator.generateKeyPair();
  }

  private KeyStore open() throws Exception {
    CasemateProvider provider = new CasemateProvider();
    providers.add(provider);
    KeyStore store = KeyStore.getInstance("Casemate", provider);
    store.load(null, null);
    return store;
  }
}
