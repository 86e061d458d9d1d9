package casemate.jce.spi;

import casemate.jce.hsm.ObjectClass;
import casemate.jce.hsm.Template;
import casemate.jce.key.KeyAlgorithm;
import casemate.jce.key.KeyEncoding;
import casemate.jce.key.Token;
import java.security.InvalidKeyException;
import java.security.Key;
import java.security.KeyFactory;
import java.security.KeyFactorySpi;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.spec.InvalidKeySpecException;
import java.security.spec.KeySpec;
import java.security.spec.PKCS8EncodedKeySpec;
import java.security.spec.X509EncodedKeySpec;

/** Imports public and private keys, and exports those that may be read. */
final class HsmKeyFactory extends KeyFactorySpi {
  private final Token token;
  private final KeyAlgorithm algorithm;

  HsmKeyFactory(Token token, KeyAlgorithm algorithm) {
    this.token = token;
    this.algorithm = algorithm;
  }

  @Override
  protected PublicKey engineGeneratePublic(KeySpec given) throws InvalidKeySpecException {
    KeySpec spec = token.profile().keySpec(given, algorithm);
    return (PublicKey)
        token.create(
            ObjectClass.PUBLIC_KEY,
            algorithm,
            spec instanceof Template template
                ? template
                : KeyEncoding.publicAttributes(algorithm, spec));
  }

  @Override
  protected PrivateKey engineGeneratePrivate(KeySpec given) throws InvalidKeySpecException {
    KeySpec spec = token.profile().keySpec(given, algorithm);
    return (PrivateKey)
        token.create(
            ObjectClass.PRIVATE_KEY,
            algorithm,
            spec instanceof Template template
                ? template
                : KeyEncoding.privateAttributes(algorithm, spec));
  }

  @Override
  protected <T extends KeySpec> T engineGetKeySpec(Key key, Class<T> type)
      throws InvalidKeySpecException {
    byte[] encoded = key == null ? null : key.getEncoded();
    if (encoded == null) {
      throw new InvalidKeySpecException("the key is sensitive or not extractable");
    }
    KeySpec spec =
        key instanceof PublicKey
            ? new X509EncodedKeySpec(encoded)
            : new PKCS8EncodedKeySpec(encoded);
    if (type.isInstance(spec)) {
      return type.cast(spec);
    }
    KeyFactory software = KeyEncoding.softwareFactory(algorithm);
    // A conditional expression would have the type AsymmetricKey, which JDK 17 and 21 lack.
    if (key instanceof PublicKey) {
      return software.getKeySpec(software.generatePublic(spec), type);
    }
    return software.getKeySpec(software.generatePrivate(spec), type);
  }

  @Override
  protected Key engineTranslateKey(Key key) throws InvalidKeyException {
    Key translated = token.translate(key, Template.EMPTY);
    if (!translated.getAlgorithm().equals(algorithm.standardName)) {
      throw new InvalidKeyException("not a key for " + algorithm.standardName);
    }
    return translated;
  }
}
