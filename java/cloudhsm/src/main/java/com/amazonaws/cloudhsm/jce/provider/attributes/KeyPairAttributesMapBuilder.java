package com.amazonaws.cloudhsm.jce.provider.attributes;

import com.amazonaws.cloudhsm.jce.jni.exception.AddAttributeException;

/**
 * Builds a {@link KeyPairAttributesMap} in one expression. An attribute that is set singly overrides
 * that of a map, in whichever order they are given.
 */
public class KeyPairAttributesMapBuilder {
  private final KeyPairAttributesMap single = new KeyPairAttributesMap();
  private KeyAttributesMap publicKey;
  private KeyAttributesMap privateKey;

  public KeyPairAttributesMapBuilder withPublic(KeyAttributesMap attributes) {
    publicKey = attributes;
    return this;
  }

  public KeyPairAttributesMapBuilder withPublic(KeyAttribute attribute, Object value)
      throws AddAttributeException {
    single.putPublic(attribute, value);
    return this;
  }

  public KeyPairAttributesMapBuilder withPrivate(KeyAttributesMap attributes) {
    privateKey = attributes;
    return this;
  }

  public KeyPairAttributesMapBuilder withPrivate(KeyAttribute attribute, Object value)
      throws AddAttributeException {
    single.putPrivate(attribute, value);
    return this;
  }

  public KeyPairAttributesMap build() {
    return new KeyPairAttributesMap(
        union(publicKey, single.getPublic()), union(privateKey, single.getPrivate()));
  }

  private static KeyAttributesMap union(KeyAttributesMap map, KeyAttributesMap overrides) {
    if (overrides.isEmpty()) {
      return map;
    }
    return new KeyAttributesMap().putAll(map == null ? overrides : map).putAll(overrides);
  }
}
