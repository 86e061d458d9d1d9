package casemate.jce.spi;

import casemate.jce.hsm.Attribute;
import casemate.jce.hsm.Connection;
import casemate.jce.hsm.HsmException;
import casemate.jce.hsm.HsmObject;
import casemate.jce.hsm.ObjectClass;
import casemate.jce.hsm.Template;
import casemate.jce.key.Labeled;
import casemate.jce.key.Labels;
import casemate.jce.key.Listing;
import casemate.jce.key.Token;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.nio.CharBuffer;
import java.security.InvalidKeyException;
import java.security.Key;
import java.security.KeyStore;
import java.security.KeyStoreException;
import java.security.KeyStoreSpi;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.UnrecoverableKeyException;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.X509Certificate;
import java.util.Collections;
import java.util.Date;
import java.util.Enumeration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import javax.crypto.SecretKey;

/**
 * The {@code Casemate} KeyStore: a live view of the user's token keys and certificates. An alias is
 * a label. Changes take effect at once, and entry passwords are ignored.
 */
final class HsmKeyStore extends KeyStoreSpi {
  private final Token token;
  private final Connection connection;
  private final Listing listing;
  private final StoredCertificates chains;
  private final StoredCertificates trusted;
  private final Labels labels = new Labels();

  /** The last result of {@link #aliases}, and its argument. */
  private List<String> listed;

  private Map<String, Labeled> listedFrom;

  HsmKeyStore(Token token) {
    this.token = token;
    connection = token.connection();
    chains = new StoredCertificates(connection, "JCE certificate chain");
    trusted = new StoredCertificates(connection, "JCE trusted certificate");
    listing = new Listing(connection, trusted::isIn);
  }

  /** A password without a colon is taken for a placeholder, which many servers insist on. */
  @Override
  public void engineLoad(InputStream stream, char[] password) throws IOException {
    try {
      if (password != null && CharBuffer.wrap(password).chars().anyMatch(c -> c == ':')) {
        connection.session().login(password);
      }
      connection.session().requireLogin();
    } catch (HsmException e) {
      throw new IOException(
          e.getMessage(), e.isBadCredentials() ? new UnrecoverableKeyException(e.getMessage()) : e);
    }
  }

  @Override
  public void engineStore(OutputStream stream, char[] password) {
    // Every change is already durable.
  }

  @Override
  public void engineStore(KeyStore.LoadStoreParameter parameter) {
    engineStore(null, null);
  }

  @Override
  public Key engineGetKey(String alias, char[] password) throws UnrecoverableKeyException {
    return key(alias, settled(alias));
  }

  @Override
  public KeyStore.Entry engineGetEntry(String alias, KeyStore.ProtectionParameter protection)
      throws KeyStoreException, UnrecoverableKeyException {
    Labeled objects = settled(alias);
    Key key = key(alias, objects);
    if (key instanceof SecretKey secret) {
      return new KeyStore.SecretKeyEntry(secret);
    }
    if (key instanceof PrivateKey privateKey) {
      return new KeyStore.PrivateKeyEntry(
          privateKey,
          chain(objects)
              .orElseThrow(
                  () -> new KeyStoreException("\"" + alias + "\" has no certificate: use getKey")));
    }
    return trusted
        .get(objects)
        .map(found -> new KeyStore.TrustedCertificateEntry(found[0]))
        .orElse(null);
  }

  @Override
  public Certificate[] engineGetCertificateChain(String alias) {
    return chain(settled(alias)).orElse(null);
  }

  @Override
  public Certificate engineGetCertificate(String alias) {
    return certificate(settled(alias));
  }

  /**
   * Objects carry no creation time, so this is the start of the certificate's validity, or 1970.
   */
  @Override
  public Date engineGetCreationDate(String alias) {
    Labeled objects = listing.get(alias);
    if (certificate(objects) instanceof X509Certificate certificate) {
      return certificate.getNotBefore();
    }
    return isEntry(objects) ? new Date(0) : null;
  }

  @Override
  public void engineSetEntry(
      String alias, KeyStore.Entry entry, KeyStore.ProtectionParameter protection)
      throws KeyStoreException {
    super.engineSetEntry(
        alias,
        entry,
        entry instanceof KeyStore.TrustedCertificateEntry
            ? null
            : new KeyStore.PasswordProtection(new char[0]));
  }

  /** The previous key is deleted last, so a failure never loses it. */
  @Override
  public synchronized void engineSetKeyEntry(
      String alias, Key key, char[] password, Certificate[] chain) throws KeyStoreException {
    if (alias.isEmpty() || key instanceof PublicKey) {
      throw new KeyStoreException("a key entry needs an alias and a private or secret key");
    }
    try {
      Optional<HsmObject> previous = onlyKey(alias);
      if (previous.isPresent() && !token.key(previous.get()).equals(key)) {
        requireDeletable(previous.get());
      }
      HsmObject stored = token.persist(key, alias);
      boolean isNew = !previous.equals(Optional.of(stored));
      if (isNew) {
        yieldToEarlierWriter(alias, stored, previous, key);
      }

      try {
        if (key instanceof PrivateKey) {
          chains.put(alias, chain);
        } else {
          chains.remove(alias);
        }
      } catch (CertificateException | HsmException e) {
        if (isNew) {
          connection.destroy(stored);
        }
        throw e;
      }
      if (isNew) {
        previous.ifPresent(connection::destroy);
      }
      trusted.remove(alias);
    } catch (InvalidKeyException | CertificateException | HsmException e) {
      throw new KeyStoreException("cannot store \"" + alias + "\": " + e.getMessage(), e);
    }
  }

  @Override
  public void engineSetKeyEntry(String alias, byte[] key, Certificate[] chain)
      throws KeyStoreException {
    throw new KeyStoreException("encrypted keys are not supported: unwrap the key with a Cipher");
  }

  @Override
  public synchronized void engineSetCertificateEntry(String alias, Certificate certificate)
      throws KeyStoreException {
    try {
      if (alias.isEmpty() || !entries(listing.currentKeys(alias)).isEmpty()) {
        throw new KeyStoreException("the alias \"" + alias + "\" is empty or names a key");
      }
      trusted.put(alias, certificate);
    } catch (CertificateException | HsmException e) {
      throw new KeyStoreException("cannot store \"" + alias + "\": " + e.getMessage(), e);
    }
  }

  @Override
  public synchronized void engineDeleteEntry(String alias) throws KeyStoreException {
    try {
      onlyKey(alias).ifPresent(connection::destroy);
      chains.remove(alias);
      trusted.remove(alias);
    } catch (HsmException e) {
      throw new KeyStoreException("cannot delete \"" + alias + "\": " + e.getMessage(), e);
    }
  }

  @Override
  public Enumeration<String> engineAliases() {
    Map<String, Labeled> all =
        Replacements.await(
            listing.currentAliases(),
            listing::currentAliases,
            found -> labels.hasNewAmbiguity(keyLabels(found)));
    return Collections.enumeration(aliases(all));
  }

  @Override
  public boolean engineContainsAlias(String alias) {
    return isEntry(listing.get(alias));
  }

  @Override
  public int engineSize() {
    return listing.isCurrent()
        ? aliases(listing.aliases()).size()
        : Collections.list(engineAliases()).size();
  }

  @Override
  public boolean engineIsKeyEntry(String alias) {
    return !keys(listing.get(alias)).isEmpty();
  }

  @Override
  public boolean engineIsCertificateEntry(String alias) {
    return trusted.get(listing.get(alias)).isPresent();
  }

  @Override
  public boolean engineEntryInstanceOf(String alias, Class<? extends KeyStore.Entry> type) {
    if (type == KeyStore.TrustedCertificateEntry.class) {
      return engineIsCertificateEntry(alias);
    }
    return keys(listing.get(alias)).stream()
        .anyMatch(
            key ->
                type
                    == (key.objectClass() == ObjectClass.SECRET_KEY
                        ? KeyStore.SecretKeyEntry.class
                        : KeyStore.PrivateKeyEntry.class));
  }

  /** keytool calls this for each entry that it lists. */
  @Override
  public synchronized String engineGetCertificateAlias(Certificate certificate) {
    Map<String, Labeled> all = listing.aliases();
    return aliases(all).stream()
        .filter(alias -> certificate.equals(certificate(all.get(alias))))
        .findFirst()
        .orElse(null);
  }

  private synchronized List<String> aliases(Map<String, Labeled> all) {
    if (all != listedFrom) {
      listed = usableAliases(all);
      listedFrom = all;
    }
    return listed;
  }

  private List<String> usableAliases(Map<String, Labeled> all) {
    Set<String> ambiguous = labels.ambiguous(keyLabels(all));
    return all.keySet().stream()
        .filter(alias -> !keys(all.get(alias)).isEmpty() || trusted.isIn(all.get(alias)))
        .filter(alias -> !ambiguous.contains(alias))
        .sorted()
        .toList();
  }

  private static List<String> keyLabels(Map<String, Labeled> all) {
    return all.values().stream().flatMap(it -> keys(it).stream()).map(HsmObject::label).toList();
  }

  /** Returns the alias's objects, after a replacement that is in progress has finished. */
  private Labeled settled(String alias) {
    return settled(alias, listing.get(alias));
  }

  private Labeled settled(String alias, Labeled first) {
    return Replacements.await(first, () -> listing.current(alias), it -> keys(it).size() > 1);
  }

  /**
   * Fails if another client has stored a key under the alias since {@code previous} was read. Of
   * two such writers the later one always finds the other's key, so only the earlier key stays.
   */
  private void yieldToEarlierWriter(
      String alias, HsmObject stored, Optional<HsmObject> previous, Key given)
      throws KeyStoreException {
    boolean isLater =
        entries(listing.currentKeys(alias)).stream()
            .takeWhile(other -> !other.equals(stored))
            .anyMatch(other -> !previous.equals(Optional.of(other)));
    if (!isLater) {
      return;
    }

    // A key that the application generated under this label has no other copy.
    if (!token.key(stored).equals(given)) {
      connection.destroy(stored);
    }
    throw new KeyStoreException("another client has stored \"" + alias + "\" at the same time");
  }

  private boolean isEntry(Labeled objects) {
    return !keys(objects).isEmpty() || trusted.get(objects).isPresent();
  }

  private Key key(String alias, Labeled objects) throws UnrecoverableKeyException {
    List<HsmObject> keys = keys(objects);
    if (keys.size() > 1) {
      throw new UnrecoverableKeyException(Labels.explain(alias));
    }
    return keys.isEmpty() ? null : token.key(keys.get(0));
  }

  private static List<HsmObject> keys(Labeled objects) {
    return entries(objects.keys());
  }

  private static List<HsmObject> entries(List<HsmObject> keys) {
    return keys.stream()
        .filter(key -> key.objectClass() != ObjectClass.PUBLIC_KEY && !key.label().isEmpty())
        .toList();
  }

  private Optional<HsmObject> onlyKey(String alias) throws KeyStoreException {
    List<HsmObject> keys = keys(settled(alias, listing.current(alias)));
    if (keys.size() > 1) {
      throw new KeyStoreException(Labels.explain(alias));
    }
    return keys.stream().findFirst();
  }

  private void requireDeletable(HsmObject key) throws KeyStoreException {
    if (!connection
        .findOwned(Template.token(key.label()).with(Attribute.DESTROYABLE, true))
        .contains(key)) {
      throw new KeyStoreException(
          "\"" + key.label() + "\" is not destroyable or belongs to another user");
    }
  }

  private Certificate certificate(Labeled objects) {
    return chain(objects).or(() -> trusted.get(objects)).map(found -> found[0]).orElse(null);
  }

  private Optional<Certificate[]> chain(Labeled objects) {
    return keys(objects).stream()
        .filter(key -> key.objectClass() == ObjectClass.PRIVATE_KEY)
        .findFirst()
        .flatMap(
            key ->
                chains.get(objects).or(() -> StoredCertificates.newest(objects.certificates(key))));
  }
}
