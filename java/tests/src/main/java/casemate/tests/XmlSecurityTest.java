package casemate.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.StringReader;
import java.security.Key;
import java.security.KeyPair;
import java.util.List;
import java.util.stream.Stream;
import javax.crypto.SecretKey;
import javax.xml.crypto.dsig.DigestMethod;
import javax.xml.crypto.dsig.Reference;
import javax.xml.crypto.dsig.SignatureMethod;
import javax.xml.crypto.dsig.Transform;
import javax.xml.crypto.dsig.XMLSignatureFactory;
import javax.xml.crypto.dsig.dom.DOMSignContext;
import javax.xml.crypto.dsig.dom.DOMValidateContext;
import javax.xml.crypto.dsig.spec.C14NMethodParameterSpec;
import javax.xml.crypto.dsig.spec.TransformParameterSpec;
import javax.xml.parsers.DocumentBuilderFactory;
import org.apache.xml.security.Init;
import org.apache.xml.security.encryption.XMLCipher;
import org.apache.xml.security.keys.KeyInfo;
import org.apache.xml.security.signature.XMLSignature;
import org.apache.xml.security.transforms.Transforms;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;
import org.w3c.dom.Document;
import org.w3c.dom.Element;
import org.xml.sax.InputSource;

/** XML Signature and XML Encryption, as SAML and WS-Security use them, with keys in the HSM. */
class XmlSecurityTest extends LibraryKeys {
  private static final String EXCLUSIVE = "http://www.w3.org/2001/10/xml-exc-c14n#";
  private static final XMLSignatureFactory JDK = XMLSignatureFactory.getInstance("DOM");
  private static final List<String> PROVIDERS = List.of("Casemate", "CloudHSM");

  @BeforeAll
  static void initializeSantuario() {
    Init.init();
  }

  static Stream<Arguments> signatures() {
    return PROVIDERS.stream()
        .flatMap(
            provider ->
                Stream.of(
                    Arguments.of(provider, "RSA", SignatureMethod.RSA_SHA256),
                    Arguments.of(provider, "RSA", SignatureMethod.SHA256_RSA_MGF1),
                    Arguments.of(provider, "secp256r1", SignatureMethod.ECDSA_SHA256)));
  }

  static Stream<Arguments> encryptions() {
    return PROVIDERS.stream()
        .flatMap(
            provider ->
                Stream.of(
                    Arguments.of(provider, XMLCipher.RSA_OAEP, XMLCipher.AES_256_GCM),
                    Arguments.of(provider, XMLCipher.RSA_OAEP_11, XMLCipher.AES_256),
                    Arguments.of(provider, XMLCipher.AES_256_KeyWrap, XMLCipher.AES_256_GCM)));
  }

  @ParameterizedTest
  @MethodSource("signatures")
  void theJdkSigns(String provider, String kind, String method) throws Exception {
    KeyPair pair = pair(provider, kind);
    Document document = document();
    Reference whole =
        JDK.newReference(
            "",
            JDK.newDigestMethod(DigestMethod.SHA256, null),
            List.of(JDK.newTransform(Transform.ENVELOPED, (TransformParameterSpec) null)),
            null,
            null);
    var signed =
        JDK.newSignedInfo(
            JDK.newCanonicalizationMethod(EXCLUSIVE, (C14NMethodParameterSpec) null),
            JDK.newSignatureMethod(method, null),
            List.of(whole));
    DOMSignContext context = new DOMSignContext(pair.getPrivate(), document.getDocumentElement());
    context.setProperty("org.jcp.xml.dsig.internal.dom.SignatureProvider", provider(provider));
    JDK.newXMLSignature(signed, null).sign(context);
    assertSigned(document, pair.getPublic());
  }

  @ParameterizedTest
  @MethodSource("signatures")
  void santuarioSigns(String provider, String kind, String method) throws Exception {
    KeyPair pair = pair(provider, kind);
    Document document = document();
    XMLSignature signature = new XMLSignature(document, "", method, EXCLUSIVE, provider(provider));
    document.getDocumentElement().appendChild(signature.getElement());
    Transforms transforms = new Transforms(document);
    transforms.addTransform(Transforms.TRANSFORM_ENVELOPED_SIGNATURE);
    signature.addDocument("", transforms, DigestMethod.SHA256);
    signature.sign(pair.getPrivate());
    assertSigned(document, pair.getPublic());
  }

  @ParameterizedTest
  @MethodSource("encryptions")
  void santuarioDecrypts(String provider, String transport, String content) throws Exception {
    boolean symmetric = transport.equals(XMLCipher.AES_256_KeyWrap);
    Document document = document();
    SecretKey contentKey = softwareSecret("AES");
    XMLCipher wrapper = XMLCipher.getInstance(transport);
    wrapper.init(
        XMLCipher.WRAP_MODE, symmetric ? softwareSecret("AES") : pair(provider, "RSA").getPublic());
    KeyInfo info = new KeyInfo(document);
    info.add(wrapper.encryptKey(document, contentKey));
    XMLCipher sender = XMLCipher.getInstance(content);
    sender.init(XMLCipher.ENCRYPT_MODE, contentKey);
    sender.getEncryptedData().setKeyInfo(info);
    sender.doFinal(document, document.getDocumentElement(), true);
    assertFalse(document.getDocumentElement().getTextContent().contains("ana@"));

    XMLCipher recipient = XMLCipher.getInstance();
    recipient.init(XMLCipher.DECRYPT_MODE, null);
    recipient.setKEK(symmetric ? secret(provider, "AES") : pair(provider, "RSA").getPrivate());
    recipient.doFinal(document, (Element) document.getDocumentElement().getFirstChild());
    assertEquals("ana@example.org", document.getDocumentElement().getTextContent());
  }

  private static Document document() throws Exception {
    String text = "<Assertion><Subject>ana@example.org</Subject></Assertion>";
    return DocumentBuilderFactory.newDefaultNSInstance()
        .newDocumentBuilder()
        .parse(new InputSource(new StringReader(text)));
  }

  private static void assertSigned(Document document, Key key) throws Exception {
    Element root = document.getDocumentElement();
    DOMValidateContext context = new DOMValidateContext(key, root.getLastChild());
    assertTrue(JDK.unmarshalXMLSignature(context).validate(context));
    root.getFirstChild().setTextContent("eve@example.org");
    assertFalse(JDK.unmarshalXMLSignature(context).validate(context));
  }
}
