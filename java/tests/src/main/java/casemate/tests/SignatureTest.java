package casemate.tests;

import static casemate.tests.Fixtures.BC;
import static casemate.tests.Fixtures.HSM;
import static casemate.tests.Fixtures.bytes;
import static casemate.tests.Fixtures.hsmPair;
import static casemate.tests.Fixtures.imported;
import static casemate.tests.Fixtures.sign;
import static casemate.tests.Fixtures.softwarePair;
import static casemate.tests.Fixtures.verify;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.ByteBuffer;
import java.security.InvalidKeyException;
import java.security.KeyFactory;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.MessageDigest;
import java.security.Provider;
import java.security.PublicKey;
import java.security.Security;
import java.security.Signature;
import java.security.SignatureException;
import java.security.spec.EdDSAParameterSpec;
import java.security.spec.MGF1ParameterSpec;
import java.security.spec.PSSParameterSpec;
import java.security.spec.X509EncodedKeySpec;
import java.util.stream.Stream;
import javax.crypto.Mac;
import javax.crypto.SecretKey;
import javax.crypto.spec.SecretKeySpec;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;

class SignatureTest {
  static Stream<String> classical() {
    return HSM.getServices().stream()
        .filter(service -> service.getType().equals("Signature"))
        .map(Provider.Service::getAlgorithm)
        .filter(name -> name.contains("with"));
  }

  @ParameterizedTest
  @MethodSource("classical")
  void rsaAndEcdsa(String name) throws Exception {
    Provider reference = name.contains("P1363") ? Security.getProvider("SunEC") : BC;
    crossCheck(
        Signature.getInstance(name, HSM),
        Signature.getInstance(name, reference),
        softwarePair(name.contains("RSA") ? "RSA" : "secp256r1"));
  }

  @ParameterizedTest
  @CsvSource({
    "secp224r1,SHA224withECDSA",
    "secp384r1,SHA384withECDSA",
    "secp521r1,SHA512withECDSA",
    "secp256k1,SHA256withECDSA",
    "brainpoolP256r1,SHA256withECDSA",
    "brainpoolP384r1,SHA384withECDSA",
    "brainpoolP512r1,SHA512withECDSA",
    "RSA,SHA256withRSA/PSS",
    "Ed25519,EdDSA",
    "ML-DSA-44,ML-DSA-44",
    "ML-DSA-65,ML-DSA",
    "ML-DSA-87,ML-DSA-87",
    "ML-DSA-65,ML-DSA-EXTERNAL-MU"
  })
  void generatedKeys(String kind, String name) throws Exception {
    Signature ours = Signature.getInstance(name, HSM);
    Signature theirs = Signature.getInstance(name, BC);
    KeyPair pair = hsmPair(kind);
    PublicKey exported =
        KeyFactory.getInstance(pair.getPublic().getAlgorithm(), BC)
            .generatePublic(new X509EncodedKeySpec(pair.getPublic().getEncoded()));
    byte[] data = bytes(64);
    assertTrue(verify(theirs, exported, data, sign(ours, pair.getPrivate(), data)));
    KeyPair software = softwarePair(kind);
    assertTrue(verify(ours, software.getPublic(), data, sign(theirs, software.getPrivate(), data)));
    assertNull(pair.getPrivate().getEncoded());
  }

  @Test
  void pssParameters() throws Exception {
    Signature ours = Signature.getInstance("RSASSA-PSS", HSM);
    assertThrows(
        SignatureException.class,
        () -> sign(ours, imported(softwarePair("RSA").getPrivate()), bytes(1)));
    ours.setParameter(new PSSParameterSpec("SHA-384", "MGF1", MGF1ParameterSpec.SHA256, 7, 1));
    Signature theirs = Signature.getInstance("RSASSA-PSS", "SunRsaSign");
    theirs.setParameter(ours.getParameters().getParameterSpec(PSSParameterSpec.class));
    crossCheck(ours, theirs, softwarePair("RSA"));
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void ed25519Variants(boolean prehashed) throws Exception {
    Signature ours = Signature.getInstance(prehashed ? "Ed25519ph" : "Ed25519", HSM);
    Signature theirs = Signature.getInstance("Ed25519", "SunEC");
    KeyPair pair = KeyPairGenerator.getInstance("Ed25519", "SunEC").generateKeyPair();
    theirs.setParameter(new EdDSAParameterSpec(prehashed));
    crossCheck(ours, theirs, pair);
    ours.setParameter(new EdDSAParameterSpec(prehashed, bytes(9)));
    theirs.setParameter(new EdDSAParameterSpec(prehashed, bytes(9)));
    crossCheck(ours, theirs, pair);
  }

  @ParameterizedTest
  @CsvSource({"RSA,SHA256withRSA", "secp256r1,SHA256withECDSA", "Ed25519,Ed25519"})
  void theKeySelectsTheProvider(String kind, String name) throws Exception {
    KeyPair pair = hsmPair(kind);
    Signature signer = Signature.getInstance(name);
    assertTrue(
        verify(
            Signature.getInstance(name),
            pair.getPublic(),
            bytes(5),
            sign(signer, pair.getPrivate(), bytes(5))));
    assertSame(HSM, signer.getProvider());
    assertThrows(InvalidKeyException.class, () -> signer.initSign(softwarePair(kind).getPrivate()));
  }

  @ParameterizedTest
  @ValueSource(
      strings = {"HmacSHA1", "HmacSHA224", "HmacSHA256", "HmacSHA384", "HmacSHA512", "AESCMAC"})
  void macs(String name) throws Exception {
    SecretKey key = new SecretKeySpec(bytes(32), name.equals("AESCMAC") ? "AES" : name);
    Mac theirs = Mac.getInstance(name, BC);
    theirs.init(key);
    Mac ours = Mac.getInstance(name);
    ours.init(imported(key));
    assertEquals(theirs.getMacLength(), ours.getMacLength());
    for (int length : new int[] {0, 17, 1_100_000}) {
      ours.update(ByteBuffer.allocateDirect(length).put(bytes(length)).flip());
      assertArrayEquals(theirs.doFinal(bytes(length)), ours.doFinal());
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"SHA-1", "SHA-224", "SHA-256", "SHA-384", "SHA-512"})
  void digests(String name) throws Exception {
    MessageDigest ours = MessageDigest.getInstance(name, HSM);
    ours.update(bytes(200));
    byte[] expected = MessageDigest.getInstance(name, BC).digest(bytes(200));
    assertArrayEquals(expected, ((MessageDigest) ours.clone()).digest());
    assertArrayEquals(expected, ours.digest());
  }

  /** Also checks that an instance is reusable without another init. */
  private static void crossCheck(Signature ours, Signature theirs, KeyPair pair) throws Exception {
    byte[] data = bytes(32);
    sign(ours, imported(pair.getPrivate()), bytes(20));
    ours.update(data[0]);
    ours.update(ByteBuffer.wrap(data, 1, 31).asReadOnlyBuffer());
    assertTrue(verify(theirs, pair.getPublic(), data, ours.sign()));
    byte[] signature = sign(theirs, pair.getPrivate(), data);
    assertFalse(verify(ours, pair.getPublic(), bytes(20), signature));
    ours.update(data);
    assertTrue(ours.verify(signature));
  }
}
