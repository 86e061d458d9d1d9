package casemate.jce.hsm;

import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;

/**
 * Makes session keys searchable, since the HSMs do not store them. Only the newest keys with a
 * label or id are listed, so that abandoned keys cannot fill the heap; others remain usable.
 */
final class SessionKeys {
  private static final int MAX_KEYS = 16_384;

  private final Set<HsmObject> keys = new LinkedHashSet<>();
  private long generation;

  /** Drops the keys of earlier logins: the native client logs in again if it cannot continue one. */
  synchronized SessionKeys ofLogin(long current) {
    if (current != 0 && current != generation) {
      generation = current;
      keys.clear();
    }
    return this;
  }

  synchronized HsmObject add(HsmObject key) {
    boolean named = !key.label().isEmpty() || key.attributes().bytes(Attribute.ID).length > 0;
    if (!key.isToken() && named && keys.add(key) && keys.size() > MAX_KEYS) {
      keys.remove(keys.iterator().next());
    }
    return key;
  }

  synchronized void remove(HsmObject key) {
    keys.remove(key);
  }

  synchronized void clear() {
    keys.clear();
  }

  synchronized List<HsmObject> find(Template query) {
    return keys.stream().filter(key -> key.attributes().matches(query)).toList();
  }
}
