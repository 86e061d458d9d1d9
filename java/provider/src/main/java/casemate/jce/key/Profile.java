package casemate.jce.key;

import casemate.jce.hsm.Attribute;
import casemate.jce.hsm.Digest;
import casemate.jce.hsm.HsmException;
import casemate.jce.hsm.HsmObject;
import casemate.jce.hsm.ObjectClass;
import casemate.jce.hsm.Template;
import java.security.InvalidAlgorithmParameterException;
import java.security.InvalidKeyException;
import java.security.spec.AlgorithmParameterSpec;
import java.security.spec.InvalidKeySpecException;
import java.security.spec.KeySpec;

/** Casemate's defaults. A layer that imitates another vendor's provider overrides them. */
public class Profile {
  /** Returns what a new key gets in addition to the HSM's defaults. */
  public Template defaults(ObjectClass objectClass, KeyAlgorithm algorithm) {
    // A public key is no secret, so letting it wrap grants nothing.
    if (objectClass == ObjectClass.PUBLIC_KEY && algorithm == KeyAlgorithm.RSA) {
      return Template.flags(Attribute.WRAP);
    }
    boolean agrees = objectClass == ObjectClass.PRIVATE_KEY && algorithm == KeyAlgorithm.EC;
    return agrees ? Template.flags(Attribute.DERIVE) : Template.EMPTY;
  }

  /** Converts a vendor's parameter spec to a standard one or one of casemate.jce.spec. */
  public AlgorithmParameterSpec parameters(AlgorithmParameterSpec spec)
      throws InvalidAlgorithmParameterException {
    return spec;
  }

  /** Converts a vendor's key spec likewise. */
  public KeySpec keySpec(KeySpec spec, KeyAlgorithm algorithm) throws InvalidKeySpecException {
    return spec;
  }

  public HsmException exception(HsmException failure) {
    return failure;
  }

  /** Whether GCM encryption replaces the caller's IV with one from the HSM. */
  public boolean ignoresGcmIv() {
    return false;
  }

  /** Returns MGF1's digest for a name like OAEPWithSHA-256AndMGF1Padding. SunJCE uses SHA-1. */
  public Digest oaepMask(Digest digest) {
    return Digest.SHA1;
  }

  /** Whether getEncoded returns keys that are extractable but sensitive. */
  public boolean extractsSensitiveKeys() {
    return false;
  }

  /** Whether {@code client.clear_key_extraction} has the effect of extractsSensitiveKeys. */
  public boolean honorsClearKeyExtraction() {
    return false;
  }

  /** Whether an AES key may compute an HMAC. */
  public boolean hmacAcceptsAesKeys() {
    return false;
  }

  /** Rejects a key that lacks the usage attribute for an operation. */
  public void rejectUsage(String message) throws InvalidKeyException {
    throw new InvalidKeyException(message);
  }

  /** Chooses the Java class of a key. */
  public HsmKey key(Token token, HsmObject object, KeyAlgorithm algorithm) {
    boolean isPublic = object.objectClass() == ObjectClass.PUBLIC_KEY;
    return switch (algorithm) {
      case AES, DESEDE, GENERIC_SECRET -> new HsmSecretKey(token, object);
      case RSA ->
          isPublic ? new HsmPublicKey.Rsa(token, object) : new HsmPrivateKey.Rsa(token, object);
      case EC ->
          isPublic ? new HsmPublicKey.Ec(token, object) : new HsmPrivateKey.Ec(token, object);
      case EDDSA ->
          isPublic
              ? new HsmPublicKey.Edwards(token, object)
              : new HsmPrivateKey.Edwards(token, object);
      case ML_DSA, ML_KEM ->
          isPublic ? new HsmPublicKey(token, object) : new HsmPrivateKey(token, object);
    };
  }
}
