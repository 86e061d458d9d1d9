package com.amazonaws.cloudhsm.jce.provider.attributes;

import com.amazonaws.cloudhsm.jce.jni.exception.AddAttributeException;
import java.security.spec.AlgorithmParameterSpec;
import java.util.Objects;

/** The attributes of both halves of a new key pair. */
public class KeyPairAttributesMap implements AlgorithmParameterSpec {
  private final KeyAttributesMap publicKey;
  private final KeyAttributesMap privateKey;

  public KeyPairAttributesMap() {
    this(null, null);
  }

  public KeyPairAttributesMap(KeyAttributesMap publicKey, KeyAttributesMap privateKey) {
    this.publicKey = Objects.requireNonNullElseGet(publicKey, KeyAttributesMap::new);
    this.privateKey = Objects.requireNonNullElseGet(privateKey, KeyAttributesMap::new);
  }

  /** Sets an attribute of the public key and returns its previous value, or null. */
  public Object putPublic(KeyAttribute attribute, Object value) throws AddAttributeException {
    return publicKey.put(attribute, value);
  }

  /** Sets an attribute of the private key and returns its previous value, or null. */
  public Object putPrivate(KeyAttribute attribute, Object value) throws AddAttributeException {
    return privateKey.put(attribute, value);
  }

  public KeyAttributesMap getPublic() {
    return publicKey;
  }

  public KeyAttributesMap getPrivate() {
    return privateKey;
  }
}
