package casemate.jce.hsm;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.Optional;

/** The token objects that a session has last created or destroyed. */
final class Writes {
  private static final int KEPT = 256;

  private final Deque<HsmObject> latest = new ArrayDeque<>();
  private long count;

  /** Ignores a session object. */
  synchronized void add(HsmObject object) {
    if (!object.isToken()) {
      return;
    }
    if (latest.size() == KEPT) {
      latest.removeFirst();
    }
    latest.addLast(object);
    count++;
  }

  synchronized long count() {
    return count;
  }

  /** Returns the objects between two counts, unless some of them are forgotten. */
  synchronized Optional<List<HsmObject>> between(long from, long to) {
    long forgotten = count - latest.size();
    return from < forgotten
        ? Optional.empty()
        : Optional.of(latest.stream().skip(from - forgotten).limit(to - from).toList());
  }
}
