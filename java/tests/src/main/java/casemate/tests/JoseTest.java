package casemate.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.auth0.jwt.JWT;
import com.auth0.jwt.algorithms.Algorithm;
import com.nimbusds.jose.EncryptionMethod;
import com.nimbusds.jose.JOSEException;
import com.nimbusds.jose.JWEAlgorithm;
import com.nimbusds.jose.JWEDecrypter;
import com.nimbusds.jose.JWEEncrypter;
import com.nimbusds.jose.JWEHeader;
import com.nimbusds.jose.JWEObject;
import com.nimbusds.jose.JWSAlgorithm;
import com.nimbusds.jose.JWSHeader;
import com.nimbusds.jose.JWSObject;
import com.nimbusds.jose.JWSSigner;
import com.nimbusds.jose.Payload;
import com.nimbusds.jose.crypto.DirectDecrypter;
import com.nimbusds.jose.crypto.DirectEncrypter;
import com.nimbusds.jose.crypto.ECDHDecrypter;
import com.nimbusds.jose.crypto.ECDHEncrypter;
import com.nimbusds.jose.crypto.ECDSASigner;
import com.nimbusds.jose.crypto.MACSigner;
import com.nimbusds.jose.crypto.RSADecrypter;
import com.nimbusds.jose.crypto.RSAEncrypter;
import com.nimbusds.jose.crypto.RSASSASigner;
import com.nimbusds.jose.crypto.opts.CipherMode;
import com.nimbusds.jose.jwk.Curve;
import io.jsonwebtoken.Jwts;
import java.security.Key;
import java.security.KeyPair;
import java.security.PrivateKey;
import java.security.interfaces.ECPrivateKey;
import java.security.interfaces.ECPublicKey;
import java.security.interfaces.RSAPrivateKey;
import java.security.interfaces.RSAPublicKey;
import java.util.Set;
import java.util.stream.Stream;
import javax.crypto.SecretKey;
import org.jose4j.jca.ProviderContext;
import org.jose4j.jwe.JsonWebEncryption;
import org.jose4j.jws.JsonWebSignature;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;

/** JOSE libraries sign and decrypt with keys in the HSM. The other party works in software. */
class JoseTest extends LibraryKeys {
  private static final String TEXT = "{\"sub\":\"ana\"}";

  private record Keys(Key hsm, Key software) {}

  static Stream<Arguments> signatures() {
    return forBothProviders("RS256", "PS256", "ES256", "ES512", "EdDSA", "HS256");
  }

  // The libraries' other algorithms read the bytes of a secret or unwrapped key; see JoseKeyWrapTest.
  static Stream<Arguments> nimbusDecrypts() {
    return forBothProviders("RSA-OAEP", "RSA-OAEP-256", "ECDH-ES", "ECDH-ES+A256KW", "dir");
  }

  static Stream<Arguments> nimbusDecryptsWithANamedProvider() {
    return forBothProviders("RSA-OAEP", "RSA-OAEP-256", "RSA-OAEP-512");
  }

  static Stream<Arguments> jose4jDecrypts() {
    return Stream.concat(
        forBothProviders("RSA-OAEP", "RSA-OAEP-256"),
        Stream.of(Arguments.of("CloudHSM", "ECDH-ES"), Arguments.of("CloudHSM", "ECDH-ES+A256KW")));
  }

  static Stream<Arguments> jjwtDecrypts() {
    return forBothProviders("ECDH-ES", "ECDH-ES+A256KW");
  }

  /** Nimbus takes Ed25519 keys only as JWKs with their secret. */
  static Stream<Arguments> nimbusSignatures() {
    return signatures().filter(arguments -> !arguments.get()[1].equals("EdDSA"));
  }

  @ParameterizedTest
  @MethodSource("nimbusSignatures")
  void nimbusSigns(String provider, String name) throws Exception {
    Keys keys = keys(provider, name);
    JWSAlgorithm algorithm = JWSAlgorithm.parse(name);
    JWSSigner signer =
        switch (name.charAt(0)) {
          case 'H' -> new MACSigner((SecretKey) keys.hsm);
          case 'E' ->
              new ECDSASigner(
                  (PrivateKey) keys.hsm, Curve.forJWSAlgorithm(algorithm).iterator().next());
          default -> new RSASSASigner((PrivateKey) keys.hsm);
        };
    signer.getJCAContext().setProvider(provider(provider));
    JWSObject token = new JWSObject(new JWSHeader(algorithm), new Payload(TEXT));
    token.sign(signer);
    assertVerifies(token.serialize(), keys);
  }

  @ParameterizedTest
  @MethodSource("signatures")
  void jose4jSigns(String provider, String name) throws Exception {
    Keys keys = keys(provider, name);
    JsonWebSignature token = new JsonWebSignature();
    token.setAlgorithmHeaderValue(name);
    token.setPayload(TEXT);
    token.setKey(keys.hsm);
    ProviderContext context = new ProviderContext();
    context.getSuppliedKeyProviderContext().setGeneralProvider(provider);
    token.setProviderContext(context);
    assertVerifies(token.getCompactSerialization(), keys);
  }

  @ParameterizedTest
  @MethodSource("signatures")
  @SuppressWarnings("unchecked")
  void jjwtSigns(String provider, String name) throws Exception {
    Keys keys = keys(provider, name);
    var algorithm =
        (io.jsonwebtoken.security.SecureDigestAlgorithm<Key, ?>) Jwts.SIG.get().forKey(name);
    var builder = Jwts.builder().provider(provider(provider)).subject("ana");
    assertVerifies(builder.signWith(keys.hsm, algorithm).compact(), keys);
  }

  /** It needs RSAPrivateKey and ECPrivateKey, which only the CloudHSM provider's keys are. */
  @Test
  void auth0Signs() throws Exception {
    Keys rsa = keys("CloudHSM", "RS256");
    Keys ec = keys("CloudHSM", "ES256");
    assertVerifies(JWT.create().withSubject("ana").sign(Algorithm.RSA256((RSAPrivateKey) rsa.hsm)), rsa);
    assertVerifies(JWT.create().withSubject("ana").sign(Algorithm.ECDSA256((ECPrivateKey) ec.hsm)), ec);
  }

  @ParameterizedTest
  @MethodSource
  void nimbusDecrypts(String provider, String name) throws Exception {
    Keys keys = keys(provider, name);
    JWEDecrypter decrypter =
        switch (name.charAt(0)) {
          case 'R' -> new RSADecrypter((PrivateKey) keys.hsm);
          case 'E' -> new ECDHDecrypter((PrivateKey) keys.hsm, null, Curve.P_256);
          default -> new DirectDecrypter((SecretKey) keys.hsm);
        };
    JWEObject token = JWEObject.parse(encrypted(name, keys));
    token.decrypt(decrypter);
    assertEquals(TEXT, token.getPayload().toString());
  }

  /** It then asks that provider for the AlgorithmParameters too. */
  @ParameterizedTest
  @MethodSource
  void nimbusDecryptsWithANamedProvider(String provider, String name) throws Exception {
    Keys keys = keys(provider, name);
    RSADecrypter decrypter = new RSADecrypter((PrivateKey) keys.hsm);
    decrypter.getJCAContext().setProvider(provider(provider));
    JWEObject token = JWEObject.parse(encrypted(name, keys));
    token.decrypt(decrypter);
    assertEquals(TEXT, token.getPayload().toString());
  }

  /** Nimbus splits such a content key into two, so it must be able to read it. */
  @ParameterizedTest
  @MethodSource("nimbusDecryptsWithANamedProvider")
  void nimbusDecryptsCbcContentWithACipherMode(String provider, String name) throws Exception {
    Keys keys = keys(provider, name);
    PrivateKey key = (PrivateKey) keys.hsm;
    JWEObject token = JWEObject.parse(encrypted(name, EncryptionMethod.A128CBC_HS256, keys));
    assertThrows(JOSEException.class, () -> token.decrypt(new RSADecrypter(key)));
    token.decrypt(new RSADecrypter(key, null, Set.of(CipherMode.ENCRYPT_DECRYPT)));
    assertEquals(TEXT, token.getPayload().toString());
  }

  @ParameterizedTest
  @MethodSource
  void jose4jDecrypts(String provider, String name) throws Exception {
    Keys keys = keys(provider, name);
    JsonWebEncryption token = new JsonWebEncryption();
    token.setCompactSerialization(encrypted(name, keys));
    token.setKey(keys.hsm);
    ProviderContext context = new ProviderContext();
    if (name.startsWith("RSA")) {
      context
          .getSuppliedKeyProviderContext()
          .setKeyDecipherModeOverride(ProviderContext.KeyDecipherMode.DECRYPT);
    }
    token.setProviderContext(context);
    assertEquals(TEXT, token.getPayload());
  }

  @ParameterizedTest
  @MethodSource
  void jjwtDecrypts(String provider, String name) throws Exception {
    Keys keys = keys(provider, name);
    var parser = Jwts.parser().keyLocator(header -> keys.hsm).build();
    assertEquals("ana", parser.parseEncryptedClaims(encrypted(name, keys)).getPayload().getSubject());
  }

  private static Stream<Arguments> forBothProviders(String... names) {
    return Stream.of("Casemate", "CloudHSM")
        .flatMap(provider -> Stream.of(names).map(name -> Arguments.of(provider, name)));
  }

  private static Keys keys(String provider, String name) throws Exception {
    if (name.matches("HS256|dir")) {
      String algorithm = name.equals("HS256") ? "HmacSHA256" : "AES";
      return new Keys(secret(provider, algorithm), softwareSecret(algorithm));
    }
    String kind =
        switch (name) {
          case "EdDSA" -> "Ed25519";
          case "ES512" -> "secp521r1";
          default -> name.startsWith("E") ? "secp256r1" : "RSA";
        };
    KeyPair pair = pair(provider, kind);
    return new Keys(pair.getPrivate(), pair.getPublic());
  }

  private static void assertVerifies(String compact, Keys keys) throws Exception {
    JsonWebSignature token = new JsonWebSignature();
    token.setCompactSerialization(compact);
    token.setKey(keys.software);
    assertTrue(token.verifySignature());
    assertEquals(TEXT, token.getPayload());
  }

  private static String encrypted(String name, Keys keys) throws Exception {
    return encrypted(name, EncryptionMethod.A256GCM, keys);
  }

  private static String encrypted(String name, EncryptionMethod method, Keys keys) throws Exception {
    JWEEncrypter encrypter =
        switch (name.charAt(0)) {
          case 'R' -> new RSAEncrypter((RSAPublicKey) keys.software);
          case 'E' -> new ECDHEncrypter((ECPublicKey) keys.software);
          default -> new DirectEncrypter((SecretKey) keys.software);
        };
    JWEObject token =
        new JWEObject(new JWEHeader(JWEAlgorithm.parse(name), method), new Payload(TEXT));
    token.encrypt(encrypter);
    return token.serialize();
  }
}
