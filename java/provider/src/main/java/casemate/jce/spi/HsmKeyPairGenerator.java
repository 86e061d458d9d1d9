package casemate.jce.spi;

import casemate.jce.hsm.Attribute;
import casemate.jce.hsm.Connection;
import casemate.jce.hsm.ObjectClass;
import casemate.jce.hsm.Template;
import casemate.jce.key.Curves;
import casemate.jce.key.KeyAlgorithm;
import casemate.jce.key.Token;
import casemate.jce.spec.KeyPairSpec;
import java.security.InvalidAlgorithmParameterException;
import java.security.InvalidParameterException;
import java.security.KeyPair;
import java.security.KeyPairGeneratorSpi;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.SecureRandom;
import java.security.spec.AlgorithmParameterSpec;
import java.security.spec.ECGenParameterSpec;
import java.security.spec.NamedParameterSpec;
import java.security.spec.RSAKeyGenParameterSpec;
import java.util.List;
import java.util.Objects;

/** Generates key pairs. The defaults are RSA-3072, P-256, ML-DSA-65 and ML-KEM-768. */
final class HsmKeyPairGenerator extends KeyPairGeneratorSpi {
  private static final List<String> CURVES =
      List.of(
          "secp224r1",
          "secp256r1",
          "secp384r1",
          "secp521r1",
          "secp256k1",
          "brainpoolP256r1",
          "brainpoolP384r1",
          "brainpoolP512r1");

  private final Token token;
  private final KeyAlgorithm algorithm;

  /** The parameter set that the service name demands, if any. */
  private final Template fixed;

  private Template publicKey = Template.EMPTY;
  private Template privateKey = Template.EMPTY;

  HsmKeyPairGenerator(Token token, KeyAlgorithm algorithm, Template fixed) {
    this.token = token;
    this.algorithm = algorithm;
    this.fixed = fixed;
  }

  @Override
  public void initialize(int bits, SecureRandom random) {
    AlgorithmParameterSpec spec;
    if (algorithm == KeyAlgorithm.RSA) {
      spec = new RSAKeyGenParameterSpec(bits, null);
    } else if (algorithm == KeyAlgorithm.EC) {
      spec = new ECGenParameterSpec("secp" + bits + "r1");
    } else if (bits == -1 || (algorithm == KeyAlgorithm.EDDSA && (bits == 255 || bits == 256))) {
      // keytool passes -1 for algorithms without a key size.
      spec = null;
    } else {
      throw new InvalidParameterException(
          algorithm.standardName + " keys cannot have " + bits + " bits");
    }
    try {
      initialize(spec, random);
    } catch (InvalidAlgorithmParameterException e) {
      throw new InvalidParameterException(e.getMessage());
    }
  }

  @Override
  public void initialize(AlgorithmParameterSpec given, SecureRandom random)
      throws InvalidAlgorithmParameterException {
    AlgorithmParameterSpec spec = token.profile().parameters(given);
    // A standard spec cannot ask for attributes, and JSSE uses one for its ECDHE keys.
    Template usage =
        algorithm == KeyAlgorithm.EC ? Template.flags(Attribute.DERIVE) : Template.EMPTY;
    KeyPairSpec pair =
        spec instanceof KeyPairSpec both ? both : new KeyPairSpec(spec, Template.EMPTY, usage);
    try {
      Template requested = attributes(pair.parameters()).with(pair.publicKey());
      check(defaults().with(requested));
      publicKey = requested;
      privateKey = pair.privateKey();
    } catch (IllegalArgumentException e) {
      throw new InvalidAlgorithmParameterException(e.getMessage(), e);
    }
  }

  @Override
  public KeyPair generateKeyPair() {
    Connection.Pair pair =
        token
            .connection()
            .generatePair(
                algorithm.generation,
                token.template(ObjectClass.PUBLIC_KEY, algorithm).with(defaults()).with(publicKey),
                token.template(ObjectClass.PRIVATE_KEY, algorithm).with(privateKey));
    return new KeyPair(
        (PublicKey) token.key(pair.publicKey()), (PrivateKey) token.key(pair.privateKey()));
  }

  private Template defaults() {
    return switch (algorithm) {
      case RSA -> Template.EMPTY.with(Attribute.MODULUS_BITS, 3072);
      case EC -> curve(new ECGenParameterSpec("secp256r1"));
      case EDDSA -> Curves.ED25519;
      default -> algorithm.parameterSet(algorithm.parameterSets.get(1)).with(fixed);
    };
  }

  private Template attributes(AlgorithmParameterSpec spec)
      throws InvalidAlgorithmParameterException {
    if (algorithm == KeyAlgorithm.RSA && spec instanceof RSAKeyGenParameterSpec rsa) {
      return Template.EMPTY
          .with(Attribute.MODULUS_BITS, rsa.getKeysize())
          .with(
              Attribute.PUBLIC_EXPONENT,
              Objects.requireNonNullElse(rsa.getPublicExponent(), RSAKeyGenParameterSpec.F4));
    }
    if (algorithm == KeyAlgorithm.EC && spec != null) {
      return curve(spec);
    }
    if (spec instanceof NamedParameterSpec named) {
      Template set = algorithm.parameterSet(named.getName());
      if (set.has(Attribute.PARAMETER_SET)
          || (algorithm == KeyAlgorithm.EDDSA && named.getName().equalsIgnoreCase("Ed25519"))) {
        return set;
      }
      throw new InvalidAlgorithmParameterException("unsupported parameter set " + named.getName());
    }
    Parameters.requireNone(spec);
    return Template.EMPTY;
  }

  private void check(Template key) throws InvalidAlgorithmParameterException {
    long bits = key.number(Attribute.MODULUS_BITS);
    if (algorithm == KeyAlgorithm.RSA && (bits < 2048 || bits > 4096)) {
      throw new InvalidAlgorithmParameterException("RSA keys must have 2048 to 4096 bits");
    }
    if (algorithm == KeyAlgorithm.EC
        && CURVES.stream().noneMatch(name -> key.matches(curve(new ECGenParameterSpec(name))))) {
      throw new InvalidAlgorithmParameterException("the curve must be one of " + CURVES);
    }
    if (!key.matches(fixed)) {
      throw new InvalidAlgorithmParameterException("this generator is for another parameter set");
    }
  }

  private static Template curve(AlgorithmParameterSpec spec) {
    return Template.EMPTY.with(Attribute.EC_PARAMS, Curves.encode(spec));
  }
}
