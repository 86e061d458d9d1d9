import io.kroxylicious.kms.provider.aws.kms.AwsKms;
import io.kroxylicious.kms.provider.aws.kms.credentials.Credentials;
import io.kroxylicious.kms.provider.aws.kms.credentials.CredentialsProvider;
import io.kroxylicious.kms.service.Kms;
import java.lang.reflect.Constructor;
import java.net.URI;
import java.time.Duration;
import java.util.HexFormat;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;
import net.jsign.jca.AmazonCredentials;
import net.jsign.jca.AmazonSigningService;

/**
 * Runs the KMS client of jsign or Kroxylicious with temporary credentials. Both need an internal
 * constructor: jsign for the endpoint, and Kroxylicious for credentials that are not EC2's.
 */
class Clients {
  private static final String ENDPOINT = System.getenv("AWS_ENDPOINT_URL");

  private record Temporary(String accessKeyId, String secretAccessKey, Optional<String> securityToken)
      implements Credentials {}

  public static void main(String[] arguments) throws Exception {
    String id = System.getenv("AWS_ACCESS_KEY_ID");
    String secret = System.getenv("AWS_SECRET_ACCESS_KEY");
    String token = System.getenv("AWS_SESSION_TOKEN");
    if (arguments[0].equals("jsign")) {
      jsign(new AmazonCredentials(id, secret, token), arguments[1]);
    } else {
      kroxylicious(new Temporary(id, secret, Optional.of(token)), arguments[1]);
    }
  }

  /** Prints a signature of "text". */
  private static void jsign(AmazonCredentials credentials, String alias) throws Exception {
    Supplier<AmazonCredentials> supplier = () -> credentials;
    AmazonSigningService service =
        constructor(AmazonSigningService.class, Supplier.class, Function.class, String.class)
            .newInstance(supplier, null, ENDPOINT);
    print(service.sign(service.getPrivateKey(alias, null), "SHA256withECDSA", "text".getBytes()));
  }

  /** Prints a new data key, and what its ciphertext decrypts to. */
  private static void kroxylicious(Credentials credentials, String alias) throws Exception {
    CredentialsProvider provider = () -> CompletableFuture.completedFuture(credentials);
    Kms<String, ?> kms =
        constructor(AwsKms.class, URI.class, CredentialsProvider.class, String.class, Duration.class, UnaryOperator.class)
            .newInstance(URI.create(ENDPOINT), provider, System.getenv("AWS_DEFAULT_REGION"), Duration.ofSeconds(60), UnaryOperator.identity());
    roundTrip(kms, alias);
  }

  private static <E> void roundTrip(Kms<String, E> kms, String alias) throws Exception {
    var pair = kms.resolveAlias(alias).thenCompose(kms::generateDekPair).toCompletableFuture().get();
    print(pair.dek().getEncoded());
    print(kms.decryptEdek(pair.edek()).toCompletableFuture().get().getEncoded());
  }

  private static <T> Constructor<T> constructor(Class<T> type, Class<?>... parameters) throws Exception {
    Constructor<T> constructor = type.getDeclaredConstructor(parameters);
    constructor.setAccessible(true);
    return constructor;
  }

  private static void print(byte[] bytes) {
    System.out.println(HexFormat.of().formatHex(bytes));
  }
}
