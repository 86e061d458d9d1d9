package com.amazonaws.cloudhsm.jce.provider;

import casemate.jce.hsm.Attribute;
import casemate.jce.hsm.HsmException;
import casemate.jce.hsm.Template;
import casemate.jce.key.HsmKey;
import casemate.jce.key.KeyAlgorithm;
import casemate.jce.key.Labels;
import casemate.jce.key.Listing;
import casemate.jce.key.Token;
import com.amazonaws.cloudhsm.jce.provider.attributes.KeyAttribute;
import com.amazonaws.cloudhsm.jce.provider.attributes.KeyAttributesMap;
import com.amazonaws.cloudhsm.jce.provider.attributes.KeyReferenceSpec;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.security.GeneralSecurityException;
import java.security.Key;
import java.security.KeyStore;
import java.security.KeyStoreException;
import java.security.KeyStoreSpi;
import java.security.NoSuchAlgorithmException;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.UnrecoverableKeyException;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.spec.InvalidKeySpecException;
import java.security.spec.KeySpec;
import java.util.Collections;
import java.util.Date;
import java.util.Enumeration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import javax.crypto.SecretKey;

/**
 * The {@code CloudHSM} KeyStore: keys in the HSM by label, certificates in a local file. It never
 * deletes a key; {@code Destroyable.destroy} does.
 */
public final class CloudHsmKeyStore extends KeyStoreSpi {
  private static final String UNSTORED_KEYS = "casemate.unstoredKeys";

  private final Token token;
  private final Listing listing;
  private final Labels labels = new Labels();

  /** The session keys that were set, which {@code store} makes token keys. */
  private final Map<String, HsmKey> unsaved = new LinkedHashMap<>();

  private CertificateFile file;

  CloudHsmKeyStore(Token token) {
    this.token = token;
    listing = new Listing(token.connection());
  }

  @Override
  public synchronized void engineLoad(InputStream stream, char[] password)
      throws IOException, NoSuchAlgorithmException, CertificateException {
    file = new CertificateFile(stream, password);
    unsaved.clear();
  }

  @Override
  public synchronized void engineStore(OutputStream stream, char[] password)
      throws IOException, NoSuchAlgorithmException, CertificateException {
    // The file first: keytool and servers have truncated it already.
    if (stream != null) {
      file.store(stream, password);
    }
    for (String alias : List.copyOf(unsaved.keySet())) {
      save(alias, unsaved.get(alias));
      unsaved.remove(alias);
    }
  }

  private void save(String alias, HsmKey key) throws IOException {
    if (key.isDestroyed() || key.object().isToken()) {
      return;
    }
    try {
      // A second token key with the label would make the first one unreachable through getKey.
      if (currentKeys(alias).stream().anyMatch(other -> other.object().isToken())) {
        throw new IOException("cannot store \"" + alias + "\": a token key has this label");
      }
      key.makePermanent();
    } catch (HsmException e) {
      throw new IOException("cannot store \"" + alias + "\": " + e.getMessage(), e);
    }
  }

  @Override
  public Key engineGetKey(String alias, char[] password) throws UnrecoverableKeyException {
    return only(keys(alias));
  }

  @Override
  public KeyStore.Entry engineGetEntry(String alias, KeyStore.ProtectionParameter protection)
      throws KeyStoreException, UnrecoverableKeyException {
    if (file.isTrusted(alias)) {
      return new KeyStore.TrustedCertificateEntry(file.certificate(alias));
    }
    Key key = engineGetKey(alias, null);
    if (key instanceof PrivateKey privateKey && file.chain(alias) != null) {
      return new KeyStore.PrivateKeyEntry(privateKey, file.chain(alias));
    }
    if (key instanceof SecretKey secret) {
      return new KeyStore.SecretKeyEntry(secret);
    }
    if (key != null) {
      throw new KeyStoreException("\"" + alias + "\" has no certificate: use getKey");
    }
    return null;
  }

  @Override
  public Certificate[] engineGetCertificateChain(String alias) {
    return file.chain(alias);
  }

  @Override
  public Certificate engineGetCertificate(String alias) {
    return file.certificate(alias);
  }

  @Override
  public Date engineGetCreationDate(String alias) {
    Date date = file.creationDate(alias);
    return date == null && engineIsKeyEntry(alias) ? new Date(0) : date;
  }

  /**
   * A session key that has the alias as its label becomes a token key at {@code store}, as at AWS.
   * Any other key is copied or imported: as a token key, or if so configured as such a session key.
   */
  @Override
  public synchronized void engineSetKeyEntry(
      String alias, Key key, char[] password, Certificate[] chain) throws KeyStoreException {
    List<HsmKey> existing = currentKeys(alias);
    boolean isNew = !existing.contains(key);
    if (alias.isEmpty() || file.isTrusted(alias)) {
      throw new KeyStoreException("the alias \"" + alias + "\" is empty or names a certificate");
    }
    boolean waitsForStore = waitsForStore();
    if (isNew && !existing.isEmpty()) {
      throw taken(alias, existing.get(0), waitsForStore);
    }
    try {
      if (isNew && waitsForStore) {
        unsaved.put(alias, token.sessionCopy(key, alias));
      } else if (isNew) {
        token.persist(key, alias);
      } else if (key instanceof HsmKey held && !held.object().isToken()) {
        unsaved.put(alias, held);
      }
      if (key instanceof PrivateKey) {
        file.putChain(alias, chain, password);
      }
    } catch (GeneralSecurityException | HsmException e) {
      throw new KeyStoreException("cannot store \"" + alias + "\": " + e.getMessage(), e);
    }
  }

  private boolean waitsForStore() throws KeyStoreException {
    String value = System.getProperty(UNSTORED_KEYS);
    if (value != null && !value.equals("session") && !value.equals("token")) {
      throw new KeyStoreException(UNSTORED_KEYS + " must be session or token, not " + value);
    }
    return value == null
        ? token.connection().session().unstoredSessionKeys()
        : value.equals("session");
  }

  private static KeyStoreException taken(String alias, HsmKey holder, boolean waitsForStore) {
    String message = "the alias \"" + alias + "\" names another key: " + holder;
    if (!holder.object().isToken()) {
      return new KeyStoreException(message);
    }
    return new KeyStoreException(
        message
            + (waitsForStore
                ? ". If an earlier run left it there, and this program sets it at each start,"
                    + " delete it once"
                : ". If this program sets it at each start and never calls store(), run"
                    + " `configure-jce --unstored-keys session` (or set -D"
                    + UNSTORED_KEYS
                    + "=session), and delete the stored key once"));
  }

  @Override
  public void engineSetKeyEntry(String alias, byte[] key, Certificate[] chain)
      throws KeyStoreException {
    throw new KeyStoreException("encrypted keys are not supported: unwrap the key with a Cipher");
  }

  @Override
  public void engineSetCertificateEntry(String alias, Certificate certificate)
      throws KeyStoreException {
    if (file.isTrusted(alias) || file.chain(alias) != null || !currentKeys(alias).isEmpty()) {
      throw new KeyStoreException("the alias \"" + alias + "\" names a key or certificate already");
    }
    file.putTrusted(alias, certificate);
  }

  @Override
  public synchronized void engineDeleteEntry(String alias) throws KeyStoreException {
    file.remove(alias);
    unsaved.remove(alias);
  }

  @Override
  public Enumeration<String> engineAliases() {
    return Collections.enumeration(aliases());
  }

  @Override
  public boolean engineContainsAlias(String alias) {
    return file.isTrusted(alias) || engineIsKeyEntry(alias);
  }

  @Override
  public int engineSize() {
    return aliases().size();
  }

  @Override
  public boolean engineIsKeyEntry(String alias) {
    return file.chain(alias) != null || !keys(alias).isEmpty();
  }

  @Override
  public boolean engineIsCertificateEntry(String alias) {
    return file.isTrusted(alias);
  }

  @Override
  public String engineGetCertificateAlias(Certificate certificate) {
    return file.aliases()
        .filter(alias -> certificate.equals(file.certificate(alias)))
        .findFirst()
        .orElse(null);
  }

  List<HsmKey> find(KeySpec spec) throws InvalidKeySpecException {
    if (spec instanceof KeyReferenceSpec reference) {
      return token
          .connection()
          .get(reference.getKeyReferenceValue())
          .filter(object -> KeyAlgorithm.of(object).isPresent())
          .map(token::key)
          .stream()
          .toList();
    }
    if (!(spec instanceof KeyAttributesMap attributes)) {
      throw new InvalidKeySpecException("expected a KeyAttributesMap or a KeyReferenceSpec");
    }
    // Only secret keys have their size as an attribute in the HSM.
    KeyAttributesMap query = new KeyAttributesMap().putAll(attributes);
    Object size = query.remove(KeyAttribute.SIZE);
    try {
      return token.findKeys(query.toTemplate()).stream()
          .filter(key -> size == null || size.equals(key.sizeInBits()))
          .toList();
    } catch (IllegalArgumentException e) {
      throw new InvalidKeySpecException(e.getMessage(), e);
    }
  }

  static Key only(List<HsmKey> keys) throws UnrecoverableKeyException {
    if (keys.size() > 1) {
      throw new UnrecoverableKeyException(keys.size() + " keys match, among them " + keys.get(0));
    }
    return keys.isEmpty() ? null : keys.get(0);
  }

  private List<HsmKey> keys(String alias) {
    Template label = Template.EMPTY.with(Attribute.LABEL, alias);
    return entries(token.withSessionKeys(listing.keys(alias), label));
  }

  private List<HsmKey> currentKeys(String alias) {
    return entries(token.findKeys(Template.EMPTY.with(Attribute.LABEL, alias)));
  }

  /** If both halves of a pair have the label, it means the private key. */
  private static List<HsmKey> entries(List<HsmKey> all) {
    List<HsmKey> secret = all.stream().filter(key -> !(key instanceof PublicKey)).toList();
    return secret.isEmpty() ? all : secret;
  }

  /** Aliases in the file come first, because servers take the first key when none is configured. */
  private List<String> aliases() {
    Map<String, List<HsmKey>> byLabel =
        token.withSessionKeys(listing.begin(), Template.EMPTY).stream()
            .collect(
                Collectors.groupingBy(
                    key -> key.object().label(), LinkedHashMap::new, Collectors.toList()));
    Set<String> ambiguous =
        labels.ambiguous(
            byLabel.values().stream()
                .flatMap(keys -> entries(keys).stream())
                .map(key -> key.object().label())
                .toList());
    return Stream.concat(file.aliases(), byLabel.keySet().stream())
        .filter(alias -> !alias.isEmpty() && !ambiguous.contains(alias))
        .distinct()
        .toList();
  }
}
