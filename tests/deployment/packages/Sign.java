import com.amazonaws.cloudhsm.jce.provider.CloudHsmProvider;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.Signature;

/** Signs a file with the RSA key labelled "private": Sign MESSAGE_FILE SIGNATURE_FILE. */
public class Sign {
  public static void main(String[] args) throws Exception {
    var provider = new CloudHsmProvider();
    var store = KeyStore.getInstance("CloudHSM", provider);
    store.load(null, null);
    var signature = Signature.getInstance("SHA256withRSA", provider);
    signature.initSign((PrivateKey) store.getKey("private", null));
    signature.update(Files.readAllBytes(Path.of(args[0])));
    Files.write(Path.of(args[1]), signature.sign());
    System.out.println("signed on " + System.getProperty("os.arch"));
  }
}
