package casemate.tests;

import static casemate.tests.Fixtures.HSM;
import static casemate.tests.Fixtures.bytes;
import static casemate.tests.Fixtures.hsmPair;
import static casemate.tests.Fixtures.sign;
import static casemate.tests.Fixtures.softwarePair;
import static casemate.tests.Fixtures.verify;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import casemate.jce.hsm.Configuration;
import casemate.jce.hsm.Connection;
import casemate.jce.hsm.Session;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.security.KeyFactory;
import java.security.KeyPair;
import java.security.Signature;
import java.security.SignatureException;
import java.security.spec.InvalidKeySpecException;
import java.security.spec.PKCS8EncodedKeySpec;
import java.security.spec.X509EncodedKeySpec;
import java.util.Arrays;
import java.util.Random;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Seeded mutations of each input that the provider parses. The JVM runs with -Xcheck:jni. */
class BadInputTest {
  private final Random random = new Random(7);

  @Test
  void noMutatedEcdsaSignatureVerifies() throws Exception {
    KeyPair pair = hsmPair("secp256r1");
    Signature signature = Signature.getInstance("SHA256withECDSA", HSM);
    byte[] valid = sign(signature, pair.getPrivate(), bytes(1));
    for (int i = 0; i < 1000; i++) {
      byte[] mutated = mutate(valid);
      try {
        assertEquals(
            Arrays.equals(valid, mutated), verify(signature, pair.getPublic(), bytes(1), mutated));
      } catch (SignatureException e) {
        assertFalse(Arrays.equals(valid, mutated));
      }
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"RSA", "secp256r1", "Ed25519", "ML-DSA-44"})
  void mutatedKeysImportOrAreInvalid(String kind) throws Exception {
    KeyPair pair = softwarePair(kind);
    KeyFactory factory = KeyFactory.getInstance(pair.getPublic().getAlgorithm(), HSM);
    int refused = 0;
    for (int i = 0; i < 200; i++) {
      try {
        if (i % 4 == 0) {
          byte[] encoded = mutate(pair.getPrivate().getEncoded());
          assertNotNull(factory.generatePrivate(new PKCS8EncodedKeySpec(encoded)));
        } else {
          byte[] encoded = mutate(pair.getPublic().getEncoded());
          assertNotNull(factory.generatePublic(new X509EncodedKeySpec(encoded)));
        }
      } catch (InvalidKeySpecException e) {
        refused++;
      }
    }
    assertTrue(refused > 50);
  }

  @Test
  void oversizedInputIsRefusedAndNeverTruncated() throws Exception {
    Signature signature = Signature.getInstance("Ed25519", HSM);
    signature.initSign(hsmPair("Ed25519").getPrivate());
    assertThrows(
        SignatureException.class, () -> signature.update(new byte[Connection.MAX_DATA_BYTES + 1]));
    assertThrows(SignatureException.class, signature::sign);
    assertEquals(64, signature.sign().length);
  }

  @Test
  void arbitraryNativeCallsNeitherCrashNorPanic() throws Exception {
    Session session = new Session(Configuration.standard(), failure -> failure);
    session.login(Fixtures.OTHER_PIN.toCharArray());
    var handle = Session.class.getDeclaredField("handle");
    var call =
        Class.forName("casemate.jce.hsm.NativeLibrary")
            .getDeclaredMethod("call", byte[].class, int.class);
    handle.setAccessible(true);
    call.setAccessible(true);
    for (int length : new int[] {-1, 0, 9, Integer.MAX_VALUE}) {
      assertEquals(1, ByteBuffer.wrap((byte[]) call.invoke(null, null, length)).getLong());
      assertEquals(1, ByteBuffer.wrap((byte[]) call.invoke(null, bytes(8), length)).getLong());
    }
    long[] words = {
      0,
      0,
      1,
      1,
      3,
      8,
      16,
      -1,
      Long.MAX_VALUE,
      0x9,
      0xd,
      0x3ac,
      0x1050,
      0x1054,
      0x1057,
      0x1086,
      0x1087
    };
    for (int i = 0; i < 10_000; i++) {
      // Functions 0 to 3 would open, close, log in or log out.
      ByteBuffer request =
          ByteBuffer.allocate(200)
              .putLong(random.nextInt(4, 25))
              .putLong(i % 50 == 0 ? -i : handle.getLong(session));
      if (random.nextBoolean()) {
        // A well-formed reference to a key, so that parsing goes on to the mechanism.
        request.putLong(2).put(new byte[] {8, 127});
      }
      while (request.remaining() >= Long.BYTES) {
        request.putLong(words[random.nextInt(words.length)]);
      }
      byte[] reply = (byte[]) call.invoke(null, request.array(), random.nextInt(201));
      assertFalse(new String(reply, StandardCharsets.UTF_8).contains("internal error"));
    }
    assertEquals(8, new Connection(session).random(8).length);
    session.close();
  }

  private byte[] mutate(byte[] valid) {
    byte[] mutated =
        Arrays.copyOf(
            valid, random.nextBoolean() ? valid.length : random.nextInt(valid.length + 4));
    if (mutated.length > 0 && random.nextInt(4) > 0) {
      mutated[random.nextInt(Math.min(mutated.length, 48))] = (byte) random.nextInt();
    }
    return mutated;
  }
}
