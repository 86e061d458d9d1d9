package casemate.jce.key;

import casemate.jce.hsm.Attribute;
import casemate.jce.hsm.Connection;
import casemate.jce.hsm.HsmObject;
import casemate.jce.hsm.Session;
import casemate.jce.hsm.Template;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;

/**
 * Answers the questions that follow a KeyStore's list of aliases: keytool and JSSE ask several about
 * each. What it has read counts for a second at most, and only until the provider's next write.
 */
public final class Listing {
  private static final Duration LIFETIME = Duration.ofSeconds(1);

  /** A program that asks about this many new aliases in one lifetime is walking the list. */
  private static final int WALK_ALIASES = 8;

  private record Index(Template kind, Attribute by) {}

  private static final class Snapshot {
    final long taken = System.nanoTime();
    final Session.Version version;
    final Map<String, List<HsmObject>> keys;
    final Map<Index, Map<ByteBuffer, List<HsmObject>>> owned = new HashMap<>();
    int newAliases;

    /** Every object's label is listed, but only keys are kept. */
    Snapshot(Session.Version version, List<HsmObject> objects) {
      this.version = version;
      keys =
          objects.stream()
              .collect(
                  Collectors.groupingBy(
                      HsmObject::label, Collectors.filtering(Listing::isKey, Collectors.toList())));
    }
  }

  private final Connection connection;
  private final Set<String> asked = new HashSet<>();
  private volatile Snapshot snapshot;

  public Listing(Connection connection) {
    this.connection = connection;
  }

  /** Returns all token keys, as the HSM has them now. */
  public synchronized List<HsmObject> begin() {
    asked.clear();
    return read().stream().filter(Listing::isKey).toList();
  }

  /** Whether what {@link #begin} has read still counts. */
  public synchronized boolean isCurrent() {
    dropOrRenewIfOutdated();
    return snapshot != null;
  }

  /** Returns the token keys with this label. The HSM answers for an alias that was not listed. */
  public List<HsmObject> keys(String alias) {
    return snapshotWith(alias).map(it -> it.keys.get(alias)).orElseGet(() -> currentKeys(alias));
  }

  /** Like {@link #keys}, for a decision to write. */
  public List<HsmObject> currentKeys(String alias) {
    return connection.find(Template.EMPTY.with(Attribute.LABEL, alias)).stream()
        .filter(Listing::isKey)
        .toList();
  }

  /**
   * Finds the user's own objects that belong to an alias: those of {@code kind}, which must be the
   * same instance each time, whose attribute {@code by} has this value.
   */
  public List<HsmObject> findOwned(String alias, Template kind, Attribute by, byte[] value) {
    return snapshotWith(alias)
        .map(it -> index(it, new Index(kind, by)).getOrDefault(ByteBuffer.wrap(value), List.of()))
        .orElseGet(() -> connection.findOwned(kind.with(by, value)));
  }

  private synchronized Map<ByteBuffer, List<HsmObject>> index(Snapshot of, Index index) {
    return of.owned.computeIfAbsent(
        index,
        absent ->
            connection.findOwned(index.kind()).stream()
                .collect(
                    Collectors.groupingBy(
                        object -> ByteBuffer.wrap(object.attributes().bytes(index.by())))));
  }

  private Optional<Snapshot> snapshotWith(String alias) {
    if (snapshot == null) {
      return Optional.empty();
    }

    synchronized (this) {
      dropOrRenewIfOutdated();
      if (snapshot == null || !snapshot.keys.containsKey(alias)) {
        return Optional.empty();
      }
      if (asked.add(alias)) {
        snapshot.newAliases++;
      }
      return Optional.of(snapshot);
    }
  }

  private void dropOrRenewIfOutdated() {
    Snapshot last = snapshot;
    if (last == null) {
      return;
    }

    boolean isWritten = !last.version.equals(connection.session().version());
    long age = System.nanoTime() - last.taken;
    if (!isWritten && age < LIFETIME.toNanos()) {
      return;
    }

    snapshot = null;
    boolean isWalking = last.newAliases >= WALK_ALIASES && age < 2 * LIFETIME.toNanos();
    if (isWalking && !isWritten) {
      read();
    } else {
      asked.clear();
    }
  }

  private List<HsmObject> read() {
    Session session = connection.session();
    session.requireLogin();
    Session.Version version = session.version();
    List<HsmObject> objects = connection.find(Template.EMPTY);
    snapshot = session.prefetchAttributes() ? new Snapshot(version, objects) : null;
    return objects;
  }

  private static boolean isKey(HsmObject object) {
    return KeyAlgorithm.of(object).isPresent();
  }
}
