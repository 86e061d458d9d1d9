package casemate.jce.key;

import casemate.jce.hsm.Attribute;
import casemate.jce.hsm.Connection;
import casemate.jce.hsm.HsmException;
import casemate.jce.hsm.HsmObject;
import casemate.jce.hsm.Mechanism;
import casemate.jce.hsm.ObjectClass;
import casemate.jce.hsm.Template;
import java.security.InvalidKeyException;
import java.security.Key;
import java.security.NoSuchAlgorithmException;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.spec.InvalidKeySpecException;
import java.security.spec.PKCS8EncodedKeySpec;
import java.security.spec.X509EncodedKeySpec;
import java.util.List;
import java.util.stream.Stream;

/** One provider's view of a cluster: converts between JCA keys and HSM objects. */
public record Token(Connection connection, Profile profile) {
  /** A temporary secret whose value the application may read. */
  public static final Template READABLE_SECRET =
      Template.flags(Attribute.EXTRACTABLE).with(Attribute.SENSITIVE, false);

  public HsmKey key(HsmObject object) {
    return profile.key(this, object, KeyAlgorithm.of(object).orElseThrow());
  }

  /** Returns the class, type and default attributes of a new key. */
  public Template template(ObjectClass objectClass, KeyAlgorithm algorithm) {
    return objectClass
        .template()
        .with(Attribute.KEY_TYPE, algorithm.number)
        .with(profile.defaults(objectClass, algorithm));
  }

  /** Finds the token keys and the labeled session keys that have these attributes. */
  public List<HsmKey> findKeys(Template query) {
    return withSessionKeys(connection.find(query), query);
  }

  /** Like {@link #findKeys}, if the token objects are known. */
  public List<HsmKey> withSessionKeys(List<HsmObject> found, Template query) {
    return Stream.concat(found.stream(), connection.findSessionKeys(query).stream())
        .filter(object -> KeyAlgorithm.of(object).isPresent())
        .map(this::key)
        .toList();
  }

  public boolean owns(Key key) {
    return key instanceof HsmKey hsmKey && hsmKey.token() == this;
  }

  /**
   * Checks that a key fits an operation. A foreign public key becomes a session key; foreign
   * secrets are refused, so that no application mistakes a software key for a protected one.
   */
  public HsmKey usable(Key key, KeyAlgorithm algorithm, Attribute usage)
      throws InvalidKeyException {
    if (!owns(key) && !(key instanceof PublicKey)) {
      throw new InvalidKeyException(
          "not a key of this provider: import it with translateKey or a KeyStore");
    }
    HsmKey usable = translate(key, Template.EMPTY);
    if (usable.isDestroyed()) {
      throw new InvalidKeyException("the key has been destroyed");
    }
    if (usable.algorithm() != algorithm) {
      throw new InvalidKeyException(
          "expected a key for " + algorithm.standardName + ", not " + usable);
    }
    if (!usable.attributes().flag(usage)) {
      profile.rejectUsage(usable + " does not have the attribute " + usage);
    }
    return usable;
  }

  /** Returns a key of this provider as it is, and imports any other with these attributes. */
  public HsmKey translate(Key key, Template attributes) throws InvalidKeyException {
    if (owns(key)) {
      return (HsmKey) key;
    }
    byte[] encoded = key == null ? null : key.getEncoded();
    if (encoded == null) {
      throw new InvalidKeyException("the key is null or has no encoding to import");
    }
    try {
      KeyAlgorithm algorithm = KeyAlgorithm.named(key.getAlgorithm());
      if (key instanceof PublicKey) {
        return create(
            ObjectClass.PUBLIC_KEY,
            algorithm,
            KeyEncoding.publicAttributes(algorithm, new X509EncodedKeySpec(encoded))
                .with(attributes));
      }
      if (key instanceof PrivateKey) {
        return create(
            ObjectClass.PRIVATE_KEY,
            algorithm,
            KeyEncoding.privateAttributes(algorithm, new PKCS8EncodedKeySpec(encoded))
                .with(attributes));
      }
      return create(ObjectClass.SECRET_KEY, algorithm, attributes.with(Attribute.VALUE, encoded));
    } catch (NoSuchAlgorithmException | InvalidKeySpecException e) {
      throw new InvalidKeyException(e.getMessage(), e);
    }
  }

  /** Imports the key whose material is in {@code attributes}. */
  public HsmKey create(ObjectClass objectClass, KeyAlgorithm algorithm, Template attributes)
      throws InvalidKeySpecException {
    Template template = template(objectClass, algorithm).with(attributes);
    if (!template.matches(objectClass.template().with(Attribute.KEY_TYPE, algorithm.number))) {
      throw new InvalidKeySpecException("the attributes name another class or key type");
    }
    try {
      return key(connection.create(template));
    } catch (HsmException e) {
      throw e.as(InvalidKeySpecException::new);
    }
  }

  /** Stores a key as a token key with this label, by copying or importing it if necessary. */
  public HsmObject persist(Key key, String label) throws InvalidKeyException {
    Template stored = Template.token(label);
    HsmObject object = translate(key, stored).object();
    // The key may have been deleted or relabeled since the application looked it up.
    return connection
        .get(object.number())
        .filter(current -> current.attributes().matches(stored))
        .orElseGet(() -> connection.copy(object, stored));
  }

  /** Returns a new session key with this label, which is a copy or an import of {@code key}. */
  public HsmKey sessionCopy(Key key, String label) throws InvalidKeyException {
    Template named = Template.EMPTY.with(Attribute.TOKEN, false).with(Attribute.LABEL, label);
    return owns(key) ? key(connection.copy(((HsmKey) key).object(), named)) : translate(key, named);
  }

  boolean extractsSensitiveKeys() {
    return profile.extractsSensitiveKeys()
        || (profile.honorsClearKeyExtraction() && connection.session().clearKeyExtraction());
  }

  /** Returns a secret's value or a private key's PKCS#8, which the HSM emits only by wrapping. */
  byte[] extract(HsmObject key) {
    HsmObject transport =
        connection.generate(
            KeyAlgorithm.AES.generation,
            Template.flags(Attribute.WRAP, Attribute.DECRYPT)
                .with(KeyAlgorithm.AES.defaultLength()));
    return connection.decrypt(
        transport,
        Mechanism.AES_KEY_WRAP_KWP,
        connection.wrap(transport, Mechanism.AES_KEY_WRAP_KWP, key).data());
  }
}
