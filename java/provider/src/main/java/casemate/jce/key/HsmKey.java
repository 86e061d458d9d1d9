package casemate.jce.key;

import casemate.jce.hsm.Attribute;
import casemate.jce.hsm.HsmException;
import casemate.jce.hsm.HsmObject;
import casemate.jce.hsm.Template;
import java.io.NotSerializableException;
import java.io.ObjectStreamException;
import java.security.Key;
import java.security.interfaces.ECKey;
import java.security.interfaces.RSAKey;
import java.security.spec.AlgorithmParameterSpec;
import java.security.spec.NamedParameterSpec;
import javax.security.auth.DestroyFailedException;
import javax.security.auth.Destroyable;

/** A key in the HSM. {@link #destroy} deletes it there, permanently. */
public abstract class HsmKey implements Key, Destroyable {
  private static final long serialVersionUID = 1L;

  private final transient Token token;
  private transient volatile HsmObject object;
  private final KeyAlgorithm algorithm;
  private volatile boolean destroyed;

  HsmKey(Token token, HsmObject object) {
    this.token = token;
    this.object = object;
    this.algorithm = KeyAlgorithm.of(object).orElseThrow();
  }

  public final HsmObject object() {
    return object;
  }

  /** Returns the attributes that the key had when it was created or looked up. */
  public final Template attributes() {
    return object.attributes();
  }

  public final int sizeInBits() {
    if (this instanceof RSAKey rsa) {
      return rsa.getModulus().bitLength();
    }
    if (this instanceof ECKey ec) {
      return ec.getParams().getOrder().bitLength();
    }
    return algorithm == KeyAlgorithm.EDDSA
        ? 255
        : (int) attributes().number(Attribute.VALUE_LEN) * 8;
  }

  /** Returns the curve or parameter set, or null. Implements AsymmetricKey on newer JDKs. */
  public AlgorithmParameterSpec getParams() {
    int set = (int) attributes().number(Attribute.PARAMETER_SET);
    return set == 0 ? null : new NamedParameterSpec(algorithm.parameterSets.get(set - 1));
  }

  @Override
  public String getAlgorithm() {
    return algorithm.standardName;
  }

  @Override
  public String getFormat() {
    if (!isReadable()) {
      return null;
    }
    return algorithm.isSecret() ? "RAW" : "PKCS#8";
  }

  /** Returns null unless the key may leave the HSM in plaintext. */
  @Override
  public byte[] getEncoded() {
    return isReadable() ? token.extract(object) : null;
  }

  @Override
  public synchronized void destroy() throws DestroyFailedException {
    if (destroyed) {
      return;
    }
    try {
      token.connection().destroy(object);
      destroyed = true;
    } catch (HsmException e) {
      throw (DestroyFailedException) new DestroyFailedException(e.getMessage()).initCause(e);
    }
  }

  /**
   * Turns a labeled session key into a token key, which this object then stands for. Its hash
   * code changes.
   */
  public final synchronized void makePermanent() {
    if (!destroyed && !object.isToken()) {
      HsmObject session = object;
      object = token.connection().copy(session, Template.token(session.label()));
      token.connection().unlist(session);
    }
  }

  @Override
  public boolean isDestroyed() {
    return destroyed;
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof HsmKey key && token == key.token && object.equals(key.object);
  }

  @Override
  public int hashCode() {
    return object.hashCode();
  }

  @Override
  public String toString() {
    return String.format(
        "%s %s \"%s\" (%s)",
        getAlgorithm(),
        object.objectClass(),
        object.label(),
        object.isToken() ? "token" : "session");
  }

  /** Only public keys can be serialized. */
  protected Object writeReplace() throws ObjectStreamException {
    throw new NotSerializableException("an HSM key cannot be serialized; store its label instead");
  }

  final Token token() {
    return token;
  }

  final KeyAlgorithm algorithm() {
    return algorithm;
  }

  private boolean isReadable() {
    return !destroyed
        && attributes().flag(Attribute.EXTRACTABLE)
        && !attributes().flag(Attribute.WRAP_WITH_TRUSTED)
        && (!attributes().flag(Attribute.SENSITIVE) || token.extractsSensitiveKeys());
  }
}
