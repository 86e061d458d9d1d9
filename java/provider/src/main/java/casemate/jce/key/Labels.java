package casemate.jce.key;

import java.lang.System.Logger.Level;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;

/** Finds the labels that cannot be KeyStore aliases, because several keys have them. */
public final class Labels {
  private static final System.Logger LOG = System.getLogger("casemate.jce");

  private Set<String> reported = Set.of();

  /**
   * Returns the labels that occur more than once, and warns of each when it first does. JSSE reads
   * the key of every listed alias, so listing one of them would make all the others useless.
   */
  public synchronized Set<String> ambiguous(List<String> labels) {
    Set<String> seen = new HashSet<>();
    Set<String> repeated = new TreeSet<>();
    for (String label : labels) {
      if (!label.isEmpty() && !seen.add(label) && repeated.add(label) && !reported.contains(label)) {
        LOG.log(Level.WARNING, "the KeyStore does not list this alias: " + explain(label));
      }
    }
    reported = repeated;
    return repeated;
  }

  /** Whether a label occurs more than once that did not at the last call of {@link #ambiguous}. */
  public synchronized boolean hasNewAmbiguity(List<String> labels) {
    Set<String> seen = new HashSet<>();
    return labels.stream().anyMatch(it -> !it.isEmpty() && !seen.add(it) && !reported.contains(it));
  }

  public static String explain(String label) {
    return "several keys have the label \"" + label + "\": relabel all but one";
  }
}
