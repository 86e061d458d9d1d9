package casemate.jce.spi;

import casemate.jce.hsm.Attribute;
import casemate.jce.hsm.Connection;
import casemate.jce.hsm.HsmObject;
import casemate.jce.hsm.ObjectClass;
import casemate.jce.hsm.Template;
import casemate.jce.key.Labeled;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.lang.System.Logger.Level;
import java.security.cert.Certificate;
import java.security.cert.CertificateEncodingException;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.util.List;
import java.util.Optional;

/**
 * Certificates by alias. Each list is one private data object, so that a chain keeps its order and
 * is replaced atomically. Only the user's own objects count: nobody else can plant a trust anchor.
 */
final class StoredCertificates {
  private static final System.Logger LOG = System.getLogger("casemate.jce");

  private final Connection connection;
  private final Template kind;

  StoredCertificates(Connection connection, String application) {
    this.connection = connection;
    this.kind =
        ObjectClass.DATA
            .template()
            .with(Attribute.PRIVATE, true)
            .with(Attribute.APPLICATION, application);
  }

  boolean isIn(Labeled alias) {
    return !alias.owned(kind).isEmpty();
  }

  Optional<Certificate[]> get(Labeled alias) {
    return newest(alias.owned(kind));
  }

  void put(String alias, Certificate... certificates) throws CertificateEncodingException {
    ByteArrayOutputStream encoded = new ByteArrayOutputStream();
    for (Certificate certificate : certificates) {
      encoded.writeBytes(certificate.getEncoded());
    }
    List<HsmObject> replaced = find(alias);
    connection.create(
        kind.with(Template.token(alias)).with(Attribute.VALUE, encoded.toByteArray()));
    replaced.forEach(connection::destroy);
  }

  void remove(String alias) {
    find(alias).forEach(connection::destroy);
  }

  /**
   * Parses the value of the last object of a search. JSSE reads every entry, so an exception for one
   * would make all the others useless.
   */
  static Optional<Certificate[]> newest(List<HsmObject> objects) {
    if (objects.isEmpty()) {
      return Optional.empty();
    }
    HsmObject object = objects.get(objects.size() - 1);
    try {
      Certificate[] parsed =
          CertificateFactory.getInstance("X.509")
              .generateCertificates(
                  new ByteArrayInputStream(object.attributes().bytes(Attribute.VALUE)))
              .toArray(new X509Certificate[0]);
      return parsed.length == 0 ? Optional.empty() : Optional.of(parsed);
    } catch (CertificateException e) {
      String warning = "the KeyStore skips the certificate \"{0}\", which Java cannot read: {1}";
      LOG.log(Level.WARNING, warning, object.label(), e.getMessage());
      return Optional.empty();
    }
  }

  private List<HsmObject> find(String alias) {
    return connection.findOwned(kind.with(Attribute.LABEL, alias));
  }
}
