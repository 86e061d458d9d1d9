package casemate.tests;

import casemate.jce.hsm.Attribute;
import casemate.jce.hsm.Template;
import casemate.jce.spec.KeyPairSpec;
import com.amazonaws.cloudhsm.jce.provider.CloudHsmProvider;
import java.security.KeyFactory;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.Provider;
import java.security.PublicKey;
import java.security.Security;
import java.security.spec.AlgorithmParameterSpec;
import java.security.spec.ECGenParameterSpec;
import java.security.spec.RSAKeyGenParameterSpec;
import java.security.spec.X509EncodedKeySpec;
import java.util.HashMap;
import java.util.Map;
import javax.crypto.SecretKey;
import javax.crypto.SecretKeyFactory;
import javax.crypto.spec.SecretKeySpec;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;

/**
 * Keys for tests of other people's libraries, with both providers installed last. Each key has a
 * counterpart in software, which stands for the other party.
 */
abstract class LibraryKeys {
  private static final Map<String, KeyPair> PAIRS = new HashMap<>();

  @BeforeAll
  static void install() throws Exception {
    Security.addProvider(Fixtures.HSM);
    Security.addProvider(new CloudHsmProvider());
  }

  @AfterAll
  static void remove() {
    Security.removeProvider(CloudHsmProvider.PROVIDER_NAME);
    PAIRS.clear();
  }

  /** A private key in the HSM, with its public key in software. {@code kind} is as in Fixtures. */
  static KeyPair pair(String provider, String kind) throws Exception {
    if (!PAIRS.containsKey(provider + kind)) {
      String algorithm = kind.startsWith("secp") ? "EC" : kind;
      KeyPairGenerator generator = KeyPairGenerator.getInstance(algorithm, provider);
      if (!kind.equals("Ed25519")) {
        boolean rsa = kind.equals("RSA");
        AlgorithmParameterSpec size =
            rsa ? new RSAKeyGenParameterSpec(2048, RSAKeyGenParameterSpec.F4) : new ECGenParameterSpec(kind);
        Template use = Template.flags(rsa ? Attribute.UNWRAP : Attribute.DERIVE);
        generator.initialize(new KeyPairSpec(size, Template.EMPTY, use));
      }
      KeyPair pair = generator.generateKeyPair();
      PublicKey plain =
          KeyFactory.getInstance(algorithm)
              .generatePublic(new X509EncodedKeySpec(pair.getPublic().getEncoded()));
      PAIRS.put(provider + kind, new KeyPair(plain, pair.getPrivate()));
    }
    return PAIRS.get(provider + kind);
  }

  static SecretKey softwareSecret(String algorithm) {
    return new SecretKeySpec(Fixtures.bytes(32), algorithm);
  }

  /** The same key in the HSM, from which it cannot be read. */
  static SecretKey secret(String provider, String algorithm) throws Exception {
    Template use =
        algorithm.equals("AES") ? Template.flags(Attribute.WRAP, Attribute.UNWRAP) : Template.EMPTY;
    return SecretKeyFactory.getInstance(algorithm, provider)
        .generateSecret(use.with(Attribute.VALUE, Fixtures.bytes(32)));
  }

  static Provider provider(String name) {
    return Security.getProvider(name);
  }
}
