package casemate.tests;

import static casemate.tests.Fixtures.bytes;
import static casemate.tests.Fixtures.cipher;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import casemate.jce.hsm.Attribute;
import casemate.jce.hsm.Template;
import com.nimbusds.jose.EncryptionMethod;
import com.nimbusds.jose.JWEAlgorithm;
import com.nimbusds.jose.JWEHeader;
import com.nimbusds.jose.JWEObject;
import com.nimbusds.jose.KeyLengthException;
import com.nimbusds.jose.Payload;
import com.nimbusds.jose.crypto.AESDecrypter;
import com.nimbusds.jose.crypto.AESEncrypter;
import com.nimbusds.jose.crypto.DirectDecrypter;
import io.jsonwebtoken.Jwts;
import io.jsonwebtoken.security.DecryptionKeyRequest;
import io.jsonwebtoken.security.KeyAlgorithm;
import io.jsonwebtoken.security.KeyRequest;
import io.jsonwebtoken.security.KeyResult;
import io.jsonwebtoken.security.WeakKeyException;
import java.security.GeneralSecurityException;
import java.security.Key;
import java.util.List;
import java.util.stream.Stream;
import javax.crypto.Cipher;
import javax.crypto.SecretKey;
import javax.crypto.SecretKeyFactory;
import javax.crypto.spec.SecretKeySpec;
import org.jose4j.jca.ProviderContext;
import org.jose4j.jwe.JsonWebEncryption;
import org.jose4j.lang.IntegrityException;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;

/** JWE with an AES wrapping key that cannot be read from the HSM. The other party has it in software. */
class JoseKeyWrapTest extends LibraryKeys {
  private static final String TEXT = "{\"sub\":\"ana\"}";
  private static final List<EncryptionMethod> METHODS =
      List.of(EncryptionMethod.A256GCM, EncryptionMethod.A256CBC_HS512);

  /** Replaces JJWT's algorithm with the same id. The content key reaches the application. */
  private record HsmKeyWrap(String getId) implements KeyAlgorithm<SecretKey, SecretKey> {
    @Override
    public SecretKey getDecryptionKey(DecryptionKeyRequest<SecretKey> request) {
      try {
        Cipher cipher = Cipher.getInstance("AESWrap");
        cipher.init(Cipher.DECRYPT_MODE, request.getKey());
        return new SecretKeySpec(cipher.doFinal(request.getPayload()), "AES");
      } catch (GeneralSecurityException e) {
        throw new io.jsonwebtoken.security.SecurityException(e.getMessage(), e);
      }
    }

    @Override
    public KeyResult getEncryptionKey(KeyRequest<SecretKey> request) {
      throw new UnsupportedOperationException("only a parser uses this algorithm");
    }
  }

  static Stream<Arguments> keys() {
    return Stream.of("Casemate", "CloudHSM")
        .flatMap(provider -> Stream.of(128, 256).map(bits -> Arguments.of(provider, bits)));
  }

  @ParameterizedTest
  @MethodSource("keys")
  void jose4jEncrypts(String provider, int bits) throws Exception {
    for (EncryptionMethod method : METHODS) {
      JsonWebEncryption token = new JsonWebEncryption();
      token.setAlgorithmHeaderValue(algorithm(bits));
      token.setEncryptionMethodHeaderParameter(method.getName());
      token.setKey(wrappingKey(provider, bits));
      token.setPayload(TEXT);
      JWEObject received = JWEObject.parse(token.getCompactSerialization());
      received.decrypt(new AESDecrypter(bytes(bits / 8)));
      assertEquals(TEXT, received.getPayload().toString());
    }
  }

  /** jose4j reads the content key, so it has to decrypt that key instead of unwrapping it. */
  @ParameterizedTest
  @MethodSource("keys")
  void jose4jDecrypts(String provider, int bits) throws Exception {
    ProviderContext context = new ProviderContext();
    context
        .getSuppliedKeyProviderContext()
        .setKeyDecipherModeOverride(ProviderContext.KeyDecipherMode.DECRYPT);
    for (EncryptionMethod method : METHODS) {
      JsonWebEncryption token = new JsonWebEncryption();
      token.setCompactSerialization(encrypted(bits, method));
      token.setKey(wrappingKey(provider, bits));
      Class<? extends Exception> withoutOverride =
          method == EncryptionMethod.A256GCM ? NullPointerException.class : IntegrityException.class;
      assertThrows(withoutOverride, token::getPayload);
      token.setProviderContext(context);
      assertEquals(TEXT, token.getPayload());
    }
  }

  /** Both take the key's length from getEncoded(), and refuse it before they call a provider. */
  @ParameterizedTest
  @MethodSource("keys")
  void nimbusAndJjwtRefuseAKeyThatTheyCannotRead(String provider, int bits) throws Exception {
    SecretKey key = wrappingKey(provider, bits);
    assertThrows(KeyLengthException.class, () -> new AESEncrypter(key));
    String nimbus = assertThrows(KeyLengthException.class, () -> new AESDecrypter(key)).getMessage();
    assertTrue(nimbus.contains("Key Encryption Key length must be"), nimbus);

    String compact = encrypted(bits, EncryptionMethod.A256GCM);
    var parser = Jwts.parser().decryptWith(key).build();
    String jjwt = assertThrows(WeakKeyException.class, () -> parser.parse(compact)).getMessage();
    assertTrue(jjwt.contains("has a length of 0 bits"), jjwt);
  }

  @ParameterizedTest
  @MethodSource("keys")
  void nimbusDecryptsWithAContentKeyThatStaysInTheHsm(String provider, int bits) throws Exception {
    JWEObject token = JWEObject.parse(encrypted(bits, EncryptionMethod.A256GCM));
    Key contentKey =
        cipher("AESWrap", provider(provider), Cipher.UNWRAP_MODE, wrappingKey(provider, bits), null)
            .unwrap(token.getEncryptedKey().decode(), "AES", Cipher.SECRET_KEY);
    assertNull(contentKey.getEncoded());
    token.decrypt(new DirectDecrypter((SecretKey) contentKey, true));
    assertEquals(TEXT, token.getPayload().toString());
  }

  @ParameterizedTest
  @MethodSource("keys")
  void jjwtDecryptsWithAnotherKeyAlgorithm(String provider, int bits) throws Exception {
    var builder = Jwts.parser().key().add(new HsmKeyWrap(algorithm(bits))).and();
    var parser = builder.decryptWith(wrappingKey(provider, bits)).build();
    for (EncryptionMethod method : METHODS) {
      var claims = parser.parseEncryptedClaims(encrypted(bits, method)).getPayload();
      assertEquals("ana", claims.getSubject());
    }
  }

  private static String algorithm(int bits) {
    return "A" + bits + "KW";
  }

  private static SecretKey wrappingKey(String provider, int bits) throws Exception {
    Template template =
        Template.flags(Attribute.WRAP, Attribute.UNWRAP, Attribute.DECRYPT)
            .with(Attribute.EXTRACTABLE, false)
            .with(Attribute.VALUE, bytes(bits / 8));
    return SecretKeyFactory.getInstance("AES", provider).generateSecret(template);
  }

  private static String encrypted(int bits, EncryptionMethod method) throws Exception {
    JWEHeader header = new JWEHeader(JWEAlgorithm.parse(algorithm(bits)), method);
    JWEObject token = new JWEObject(header, new Payload(TEXT));
    token.encrypt(new AESEncrypter(bytes(bits / 8)));
    return token.serialize();
  }
}
