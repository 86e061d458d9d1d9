package com.amazonaws.cloudhsm.jce.provider;

import casemate.jce.hsm.Attribute;
import casemate.jce.hsm.Digest;
import casemate.jce.hsm.HsmException;
import casemate.jce.hsm.HsmObject;
import casemate.jce.hsm.ObjectClass;
import casemate.jce.hsm.Template;
import casemate.jce.key.Curves;
import casemate.jce.key.HsmKey;
import casemate.jce.key.KeyAlgorithm;
import casemate.jce.key.KeyEncoding;
import casemate.jce.key.Profile;
import casemate.jce.key.Token;
import casemate.jce.spec.CounterKdfSpec;
import casemate.jce.spec.EcdhKdfSpec;
import casemate.jce.spec.KeyPairSpec;
import casemate.jce.spec.UnwrapSpec;
import com.amazonaws.cloudhsm.jce.jni.exception.AuthenticationException;
import com.amazonaws.cloudhsm.jce.jni.exception.InternalException;
import com.amazonaws.cloudhsm.jce.jni.exception.KeyUsageException;
import com.amazonaws.cloudhsm.jce.jni.exception.ProviderException;
import com.amazonaws.cloudhsm.jce.provider.attributes.KeyAttributesMap;
import com.amazonaws.cloudhsm.jce.provider.attributes.KeyPairAttributesMap;
import com.amazonaws.cloudhsm.jce.provider.spec.EcdhWithX963KdfParamSpec;
import com.amazonaws.cloudhsm.jce.provider.spec.UnwrapKeySpec;
import java.security.InvalidAlgorithmParameterException;
import java.security.spec.AlgorithmParameterSpec;
import java.security.spec.InvalidKeySpecException;
import java.security.spec.KeySpec;
import java.security.spec.PKCS8EncodedKeySpec;
import java.security.spec.X509EncodedKeySpec;

/** Where AWS's provider behaves differently from Casemate's. */
final class CloudHsmProfile extends Profile {
  private static final int ED25519_BYTES = 32;

  @Override
  public Template defaults(ObjectClass objectClass, KeyAlgorithm algorithm) {
    Template publicUse =
        Template.flags(Attribute.PRIVATE, Attribute.ENCRYPT, Attribute.VERIFY, Attribute.WRAP);
    Template privateUse =
        Template.flags(
            Attribute.PRIVATE,
            Attribute.DECRYPT,
            Attribute.SIGN,
            Attribute.UNWRAP,
            Attribute.EXTRACTABLE);
    return switch (objectClass) {
      case PUBLIC_KEY -> publicUse;
      case PRIVATE_KEY -> privateUse;
      default -> publicUse.with(privateUse);
    };
  }

  @Override
  public AlgorithmParameterSpec parameters(AlgorithmParameterSpec spec)
      throws InvalidAlgorithmParameterException {
    try {
      if (spec instanceof KeyAttributesMap attributes) {
        return attributes.toTemplate();
      } else if (spec instanceof KeyPairAttributesMap pair) {
        return new KeyPairSpec(null, pair.getPublic().toTemplate(), pair.getPrivate().toTemplate());
      } else if (spec instanceof UnwrapKeySpec unwrap) {
        return new UnwrapSpec(unwrap.parameters(), unwrap.attributes().toTemplate());
      } else if (spec instanceof EcdhWithX963KdfParamSpec ecdh) {
        return new EcdhKdfSpec(orEmpty(ecdh.sharedInfo()), ecdh.attributes().toTemplate());
      }
      return spec;
    } catch (IllegalArgumentException e) {
      throw new InvalidAlgorithmParameterException(e.getMessage(), e);
    }
  }

  @Override
  public KeySpec keySpec(KeySpec spec, KeyAlgorithm algorithm) throws InvalidKeySpecException {
    try {
      if (spec instanceof KeyAttributesMap attributes) {
        return algorithm == KeyAlgorithm.EDDSA
            ? ed25519(attributes.toTemplate())
            : attributes.toTemplate();
      } else if (spec instanceof AesCmacKdfParameterSpec kdf) {
        return new CounterKdfSpec(
            kdf.baseKey(),
            orEmpty(kdf.input().prefix()),
            kdf.input().counterWidth(),
            orEmpty(kdf.input().suffix()),
            kdf.attributes().toTemplate());
      }
      return spec;
    } catch (IllegalArgumentException e) {
      throw new InvalidKeySpecException(e.getMessage(), e);
    }
  }

  @Override
  public HsmException exception(HsmException failure) {
    int code = failure.code();
    if (failure.needsLogin() || failure.isBadCredentials() || code == HsmException.USER_LOCKED) {
      return new AuthenticationException(code, failure.getMessage());
    }
    return switch (code) {
      case HsmException.CLIENT -> new ProviderException(failure.getMessage());
      case HsmException.KEY_FUNCTION_NOT_PERMITTED -> new KeyUsageException(failure.getMessage());
      default -> new InternalException(code, failure.getMessage());
    };
  }

  @Override
  public void rejectUsage(String message) {
    throw new KeyUsageException(message);
  }

  @Override
  public boolean hmacAcceptsAesKeys() {
    return true;
  }

  @Override
  public boolean honorsClearKeyExtraction() {
    return true;
  }

  /** Programs written for AWS may pass a constant placeholder, which must never become the IV. */
  @Override
  public boolean ignoresGcmIv() {
    return true;
  }

  @Override
  public Digest oaepMask(Digest digest) {
    return digest;
  }

  @Override
  public boolean extractsSensitiveKeys() {
    return Boolean.getBoolean("casemate.clearKeyExtraction");
  }

  @Override
  public HsmKey key(Token token, HsmObject object, KeyAlgorithm algorithm) {
    boolean isPublic = object.objectClass() == ObjectClass.PUBLIC_KEY;
    return switch (algorithm) {
      case AES -> new AesKey(token, object);
      case DESEDE, GENERIC_SECRET -> new CloudHsmSecretKey(token, object);
      case RSA ->
          isPublic
              ? new CloudHsmRsaPublicKey(token, object)
              : new CloudHsmRsaPrivateCrtKey(token, object);
      case EC ->
          isPublic
              ? new CloudHsmEcPublicKey(token, object)
              : new CloudHsmEcPrivateKey(token, object);
      default -> super.key(token, object, algorithm);
    };
  }

  /** AWS takes a whole PKCS#8 as VALUE and a whole SubjectPublicKeyInfo as EC_POINT. */
  private static Template ed25519(Template key) throws InvalidKeySpecException {
    if (key.bytes(Attribute.VALUE).length > ED25519_BYTES) {
      return key.with(
          KeyEncoding.privateAttributes(
              KeyAlgorithm.EDDSA, new PKCS8EncodedKeySpec(key.bytes(Attribute.VALUE))));
    }
    if (key.bytes(Attribute.EC_POINT).length > ED25519_BYTES + 2) {
      return key.with(
          KeyEncoding.publicAttributes(
              KeyAlgorithm.EDDSA, new X509EncodedKeySpec(key.bytes(Attribute.EC_POINT))));
    }
    return Curves.ED25519.with(key);
  }

  private static byte[] orEmpty(byte[] bytes) {
    return bytes == null ? new byte[0] : bytes;
  }
}
