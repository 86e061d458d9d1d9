package com.amazonaws.cloudhsm.jce.provider.attributes;

import casemate.jce.hsm.Attribute;
import casemate.jce.hsm.ObjectClass;
import casemate.jce.hsm.Template;
import casemate.jce.key.Curves;
import com.amazonaws.cloudhsm.jce.jni.MldsaAlgorithm;
import com.amazonaws.cloudhsm.jce.jni.exception.AddAttributeException;
import java.math.BigInteger;
import java.security.spec.AlgorithmParameterSpec;
import java.security.spec.ECParameterSpec;
import java.security.spec.ECPoint;
import java.security.spec.KeySpec;
import java.util.EnumMap;
import java.util.Map;

/** The attributes of a key to generate, import, derive, unwrap or find. */
public class KeyAttributesMap implements AlgorithmParameterSpec, KeySpec {
  private final Map<KeyAttribute, Object> values = new EnumMap<>(KeyAttribute.class);

  /** Sets an attribute and returns its previous value, or null. */
  public Object put(KeyAttribute attribute, Object value) throws AddAttributeException {
    if (attribute.types.stream().noneMatch(type -> type.isInstance(value))) {
      throw new AddAttributeException(
          attribute + " must be of type " + attribute.types.get(0).getSimpleName());
    }
    return values.put(attribute, value instanceof byte[] bytes ? bytes.clone() : value);
  }

  public KeyAttributesMap putAll(KeyAttributesMap other) {
    values.putAll(other.values);
    return this;
  }

  public Object get(KeyAttribute attribute) {
    Object value = values.get(attribute);
    return value instanceof byte[] bytes ? bytes.clone() : value;
  }

  public boolean containsKey(KeyAttribute attribute) {
    return values.containsKey(attribute);
  }

  public boolean isEmpty() {
    return values.isEmpty();
  }

  public Object remove(KeyAttribute attribute) {
    return values.remove(attribute);
  }

  /** Converts to Casemate's form; an impossible value is an IllegalArgumentException. */
  public Template toTemplate() {
    Template template = Template.EMPTY;
    for (Map.Entry<KeyAttribute, Object> entry : values.entrySet()) {
      template = add(template, entry.getKey().attribute, entry.getValue());
    }
    return template;
  }

  @Override
  public String toString() {
    return "KeyAttributesMap" + values.keySet();
  }

  private static Template add(Template template, Attribute attribute, Object value) {
    if (value instanceof Boolean flag) {
      return template.with(attribute, flag);
    } else if (value instanceof String text) {
      return template.with(attribute, text);
    } else if (value instanceof ECParameterSpec curve) {
      return template.with(attribute, Curves.encode(curve));
    } else if (value instanceof ECPoint point) {
      // EC_PARAMS is declared before EC_POINT, so it has been added already.
      return template.with(
          attribute, Curves.encodePoint(point, Curves.decode(template.bytes(Attribute.EC_PARAMS))));
    }
    return switch (attribute) {
      case CLASS -> template.with(ObjectClass.valueOf(value.toString()).template());
      case KEY_TYPE -> template.with(attribute, ((KeyType) value).algorithm.number);
      case PARAMETER_SET -> template.with(attribute, ((MldsaAlgorithm) value).ordinal() + 1);
      case MODULUS_BITS -> template.with(attribute, (int) value);
      case VALUE_LEN -> template.with(attribute, wholeBytes((int) value));
      case MODULUS, PUBLIC_EXPONENT -> template.with(attribute, new BigInteger(1, (byte[]) value));
      default -> template.with(attribute, (byte[]) value);
    };
  }

  private static int wholeBytes(int bits) {
    if (bits % 8 != 0) {
      throw new IllegalArgumentException("SIZE must be a multiple of 8 bits");
    }
    return bits / 8;
  }
}
