package casemate.jce.spi;

import java.util.function.Predicate;
import java.util.function.Supplier;

/**
 * Waits for another client that is replacing a key entry. That client deletes the old key last, so
 * the alias has two keys for a moment, which must not be taken for a lasting ambiguity.
 */
final class Replacements {
  /** The pauses double, so all of them take about half a second. */
  private static final long FIRST_PAUSE_MILLIS = 4;

  private static final long LAST_PAUSE_MILLIS = 256;

  private Replacements() {}

  /** Returns the first reading that is not ambiguous, or else the last one. */
  static <T> T await(T first, Supplier<T> again, Predicate<T> isAmbiguous) {
    T reading = first;
    for (long pause = FIRST_PAUSE_MILLIS;
        pause <= LAST_PAUSE_MILLIS && isAmbiguous.test(reading);
        pause *= 2) {
      try {
        Thread.sleep(pause);
      } catch (InterruptedException e) {
        Thread.currentThread().interrupt();
        break;
      }
      reading = again.get();
    }
    return reading;
  }
}
