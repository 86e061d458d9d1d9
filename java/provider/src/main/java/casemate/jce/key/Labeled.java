package casemate.jce.key;

import casemate.jce.hsm.Attribute;
import casemate.jce.hsm.Connection.Found;
import casemate.jce.hsm.HsmObject;
import casemate.jce.hsm.ObjectClass;
import casemate.jce.hsm.Template;
import java.util.List;
import java.util.function.Function;

/**
 * The token objects with one label, as one search has found them. An answer that a KeyStore takes
 * from one instance cannot pair an old key with a new certificate.
 */
public final class Labeled {
  private final List<Found> objects;
  private final Function<HsmObject, List<HsmObject>> certificatesById;

  /** {@code certificatesById} returns the user's certificate objects that have a key's id. */
  Labeled(List<Found> objects, Function<HsmObject, List<HsmObject>> certificatesById) {
    this.objects = objects;
    this.certificatesById = certificatesById;
  }

  public List<HsmObject> keys() {
    return objects.stream().map(Found::object).filter(Listing::isKey).toList();
  }

  /** Returns the user's own objects that have these attributes, oldest first. */
  public List<HsmObject> owned(Template kind) {
    return objects.stream()
        .filter(it -> it.isOwned() && it.object().attributes().matches(kind))
        .map(Found::object)
        .toList();
  }

  /** Returns the certificate objects that PKCS#11 tools store under a key's id or label. */
  public List<HsmObject> certificates(HsmObject key) {
    return hasId(key) ? certificatesById.apply(key) : owned(ObjectClass.CERTIFICATE.template());
  }

  static boolean hasId(HsmObject object) {
    return object.attributes().bytes(Attribute.ID).length > 0;
  }
}
