import java.io.FileWriter;
import java.io.IOException;
import java.io.PrintWriter;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.KeyStore;
import java.security.Provider;
import java.security.Security;
import java.security.Signature;
import java.security.spec.ECGenParameterSpec;
import java.util.ArrayList;
import java.util.Locale;

/** Threads that sign through SunPKCS11 until the standard input ends: java SigningLoad.java CONFIGURATION DIARY, PIN in $PIN. */
final class SigningLoad {
    private static final int THREADS = 2;
    private static final int PAUSE_MS = 20;
    private static final byte[] MESSAGE = "signed by a key in the HSM".getBytes();

    private static volatile boolean over;

    private SigningLoad() {}

    public static void main(String[] arguments) throws Exception {
        var provider = Security.getProvider("SunPKCS11").configure(arguments[0]);
        Security.addProvider(provider);
        KeyStore.getInstance("PKCS11", provider).load(null, System.getenv("PIN").toCharArray());
        var pairs = KeyPairGenerator.getInstance("EC", provider);
        pairs.initialize(new ECGenParameterSpec("secp256r1"));
        var pair = pairs.generateKeyPair();
        try (var history = new PrintWriter(new FileWriter(arguments[1]), true)) {
            var threads = new ArrayList<Thread>();
            for (int thread = 0; thread < THREADS; thread++) {
                threads.add(new Thread(() -> work(pair, provider, history)));
            }
            threads.forEach(Thread::start);
            waitForTheEnd();
            over = true;
            for (var thread : threads) {
                thread.join();
            }
        }
    }

    private static void waitForTheEnd() throws IOException {
        while (System.in.read() >= 0) {
            // What is written there means nothing: its end counts.
        }
    }

    private static void work(KeyPair pair, Provider provider, PrintWriter history) {
        while (!over) {
            double began = System.currentTimeMillis() / 1e3;
            long start = System.nanoTime();
            String outcome = "ok";
            try {
                sign(pair, provider);
            } catch (Exception error) {
                outcome = String.valueOf(error).replace('\n', ' ');
            }
            double took = (System.nanoTime() - start) / 1e6;
            history.println(String.format(Locale.ROOT, "%.3f %.3f sign %s", began, took, outcome));
            try {
                Thread.sleep(PAUSE_MS);
            } catch (InterruptedException interrupted) {
                return;
            }
        }
    }

    private static void sign(KeyPair pair, Provider provider) throws Exception {
        var signer = Signature.getInstance("SHA256withECDSA", provider);
        signer.initSign(pair.getPrivate());
        signer.update(MESSAGE);
        byte[] signature = signer.sign();
        // The JDK's own provider verifies, not the module.
        var verifier = Signature.getInstance("SHA256withECDSA", "SunEC");
        verifier.initVerify(pair.getPublic());
        verifier.update(MESSAGE);
        if (!verifier.verify(signature)) {
            throw new AssertionError("the signature is wrong");
        }
    }
}
