package casemate.jce.spi;

import casemate.jce.hsm.Attribute;
import casemate.jce.hsm.Connection;
import casemate.jce.hsm.HsmException;
import casemate.jce.hsm.HsmObject;
import casemate.jce.hsm.Mechanism;
import casemate.jce.hsm.ObjectClass;
import casemate.jce.hsm.Template;
import casemate.jce.key.HsmKey;
import casemate.jce.key.KeyAlgorithm;
import casemate.jce.key.Token;
import casemate.jce.spec.UnwrapSpec;
import java.nio.ByteBuffer;
import java.security.AlgorithmParameters;
import java.security.InvalidAlgorithmParameterException;
import java.security.InvalidKeyException;
import java.security.Key;
import java.security.NoSuchAlgorithmException;
import java.security.SecureRandom;
import java.security.spec.AlgorithmParameterSpec;
import java.security.spec.InvalidParameterSpecException;
import java.util.Arrays;
import javax.crypto.BadPaddingException;
import javax.crypto.Cipher;
import javax.crypto.CipherSpi;
import javax.crypto.IllegalBlockSizeException;
import javax.crypto.NoSuchPaddingException;
import javax.crypto.ShortBufferException;
import javax.crypto.spec.SecretKeySpec;

/**
 * Adapts CipherSpi's many overloads to a few methods. By default the input is collected and sent at
 * doFinal. A ShortBufferException leaves the state unchanged, so the call can be repeated.
 */
abstract class HsmCipher extends CipherSpi {
  private static final int AES_KEY_BYTES_MAX = 32;

  final Token token;
  final KeyAlgorithm algorithm;
  final InputBuffer pending = new InputBuffer();
  HsmKey key;

  /** True when encrypting or wrapping. */
  boolean encrypting;

  private final Class<? extends AlgorithmParameterSpec> specClass;
  private Template unwrapped = Template.EMPTY;

  HsmCipher(
      Token token, KeyAlgorithm algorithm, Class<? extends AlgorithmParameterSpec> specClass) {
    this.token = token;
    this.algorithm = algorithm;
    this.specClass = specClass;
  }

  /** Checks and stores the parameters, which may be null. */
  abstract void configure(AlgorithmParameterSpec spec, SecureRandom random)
      throws InvalidAlgorithmParameterException;

  abstract Mechanism mechanism();

  /** Refuses a key that would not come back unchanged from unwrapping. */
  void checkWrappable(HsmObject target) throws IllegalBlockSizeException {}

  /** Whether a Cipher mode, such as WRAP_MODE, is available. */
  boolean supports(int mode) {
    return true;
  }

  /** Returns exactly how many bytes {@link #update} would emit. */
  int updateSize(int inputLength) {
    return 0;
  }

  byte[] update(byte[] input) {
    pending.add(input, 0, input.length);
    return new byte[0];
  }

  /** Processes all remaining input without consuming the state. */
  byte[] finish(byte[] input) throws IllegalBlockSizeException, BadPaddingException {
    return encrypting
        ? accept(token.connection().encrypt(key.object(), mechanism(), input))
        : token.connection().decrypt(key.object(), mechanism(), input);
  }

  /** Receives the result of encrypting or wrapping. */
  byte[] accept(Connection.Ciphertext ciphertext) {
    return ciphertext.data();
  }

  /** Ends an operation, successful or not. */
  void reset() {
    pending.reset();
  }

  @Override
  protected void engineSetMode(String mode) throws NoSuchAlgorithmException {
    throw new NoSuchAlgorithmException("unsupported transformation with mode " + mode);
  }

  @Override
  protected void engineSetPadding(String padding) throws NoSuchPaddingException {
    throw new NoSuchPaddingException("unsupported padding " + padding);
  }

  @Override
  protected byte[] engineGetIV() {
    return null;
  }

  @Override
  protected AlgorithmParameters engineGetParameters() {
    return null;
  }

  @Override
  protected int engineGetKeySize(Key candidate) throws InvalidKeyException {
    if (candidate instanceof HsmKey hsmKey) {
      return hsmKey.sizeInBits();
    }
    return token.usable(candidate, algorithm, Attribute.ENCRYPT).sizeInBits();
  }

  @Override
  protected void engineInit(int mode, Key candidate, SecureRandom random)
      throws InvalidKeyException {
    try {
      engineInit(mode, candidate, (AlgorithmParameterSpec) null, random);
    } catch (InvalidAlgorithmParameterException e) {
      throw new InvalidKeyException(e.getMessage(), e);
    }
  }

  @Override
  protected void engineInit(
      int mode, Key candidate, AlgorithmParameters parameters, SecureRandom random)
      throws InvalidKeyException, InvalidAlgorithmParameterException {
    try {
      engineInit(
          mode,
          candidate,
          parameters == null ? null : parameters.getParameterSpec(specClass),
          random);
    } catch (InvalidParameterSpecException e) {
      throw new InvalidAlgorithmParameterException(e.getMessage(), e);
    }
  }

  @Override
  protected void engineInit(
      int mode, Key candidate, AlgorithmParameterSpec given, SecureRandom random)
      throws InvalidKeyException, InvalidAlgorithmParameterException {
    Attribute usage =
        switch (mode) {
          case Cipher.ENCRYPT_MODE -> Attribute.ENCRYPT;
          case Cipher.DECRYPT_MODE -> Attribute.DECRYPT;
          case Cipher.WRAP_MODE -> Attribute.WRAP;
          default -> Attribute.UNWRAP;
        };
    if (!supports(mode)) {
      throw new UnsupportedOperationException("this transformation has no " + usage + "_MODE");
    }
    key = token.usable(candidate, algorithm, usage);
    encrypting = mode == Cipher.ENCRYPT_MODE || mode == Cipher.WRAP_MODE;
    pending.reset();
    AlgorithmParameterSpec spec = token.profile().parameters(given);
    unwrapped = Template.EMPTY;
    if (mode == Cipher.UNWRAP_MODE && spec instanceof UnwrapSpec unwrap) {
      unwrapped = unwrap.key();
      spec = unwrap.parameters();
    } else if (mode == Cipher.UNWRAP_MODE && spec instanceof Template template) {
      unwrapped = template;
      spec = null;
    }
    configure(spec, random == null ? new SecureRandom() : random);
  }

  @Override
  protected byte[] engineUpdate(byte[] input, int offset, int length) {
    return update(slice(input, offset, length));
  }

  @Override
  protected int engineUpdate(byte[] input, int offset, int length, byte[] output, int outputOffset)
      throws ShortBufferException {
    return engineUpdate(view(input, offset, length), tail(output, outputOffset));
  }

  @Override
  protected int engineUpdate(ByteBuffer input, ByteBuffer output) throws ShortBufferException {
    requireSpace(output, updateSize(input.remaining()));
    return deliver(update(peek(input)), input, output);
  }

  @Override
  protected byte[] engineDoFinal(byte[] input, int offset, int length)
      throws IllegalBlockSizeException, BadPaddingException {
    byte[] result = finishOrReset(slice(input, offset, length));
    reset();
    return result;
  }

  @Override
  protected int engineDoFinal(byte[] input, int offset, int length, byte[] output, int outputOffset)
      throws ShortBufferException, IllegalBlockSizeException, BadPaddingException {
    return engineDoFinal(view(input, offset, length), tail(output, outputOffset));
  }

  @Override
  protected int engineDoFinal(ByteBuffer input, ByteBuffer output)
      throws ShortBufferException, IllegalBlockSizeException, BadPaddingException {
    byte[] result = finishOrReset(peek(input));
    requireSpace(output, result.length);
    reset();
    return deliver(result, input, output);
  }

  @Override
  protected byte[] engineWrap(Key target) throws IllegalBlockSizeException, InvalidKeyException {
    HsmObject object =
        token.translate(importable(target), Template.flags(Attribute.EXTRACTABLE)).object();
    checkWrappable(object);
    try {
      return accept(token.connection().wrap(key.object(), mechanism(), object));
    } catch (HsmException e) {
      if (e.code() == HsmException.KEY_SIZE_RANGE) {
        throw e.as(IllegalBlockSizeException::new);
      }
      throw e.as(InvalidKeyException::new);
    } finally {
      reset();
    }
  }

  @Override
  protected Key engineUnwrap(byte[] wrapped, String name, int type)
      throws InvalidKeyException, NoSuchAlgorithmException {
    if (type == Cipher.PUBLIC_KEY) {
      throw new InvalidKeyException("public keys are imported with a KeyFactory, not unwrapped");
    }
    KeyAlgorithm target = KeyAlgorithm.named(name);
    Template template =
        token
            .template(
                type == Cipher.SECRET_KEY ? ObjectClass.SECRET_KEY : ObjectClass.PRIVATE_KEY,
                target)
            .with(target.parameterSet(name))
            .with(unwrapped);
    try {
      return token.key(token.connection().unwrap(key.object(), mechanism(), wrapped, template));
    } catch (HsmException e) {
      throw e.as(InvalidKeyException::new);
    } finally {
      reset();
    }
  }

  static byte[] peek(ByteBuffer input) {
    byte[] bytes = new byte[input.remaining()];
    input.duplicate().get(bytes);
    return bytes;
  }

  /** JOSE libraries name the 48 or 64 bytes of an AES-CBC-HMAC key "AES", and the JDK wraps them. */
  private static Key importable(Key key) {
    if (key instanceof SecretKeySpec && "AES".equalsIgnoreCase(key.getAlgorithm())) {
      byte[] value = key.getEncoded();
      if (value.length > AES_KEY_BYTES_MAX) {
        return new SecretKeySpec(value, KeyAlgorithm.GENERIC_SECRET.standardName);
      }
    }
    return key;
  }

  private byte[] finishOrReset(byte[] last) throws IllegalBlockSizeException, BadPaddingException {
    try {
      return finish(pending.followedBy(last));
    } catch (IllegalBlockSizeException | BadPaddingException e) {
      reset();
      throw e;
    } catch (HsmException e) {
      reset();
      switch (e.code()) {
        case HsmException.DATA_LENGTH,
                HsmException.ENCRYPTED_DATA_LENGTH,
                HsmException.MESSAGE_TOO_LARGE ->
            throw e.as(IllegalBlockSizeException::new);
        case HsmException.DATA_INVALID, HsmException.ENCRYPTED_DATA_INVALID ->
            throw e.as(BadPaddingException::new);
        default -> throw e;
      }
    }
  }

  private static int deliver(byte[] result, ByteBuffer input, ByteBuffer output) {
    input.position(input.limit());
    output.put(result);
    Arrays.fill(result, (byte) 0);
    return result.length;
  }

  private static void requireSpace(ByteBuffer output, int length) throws ShortBufferException {
    if (output.remaining() < length) {
      throw new ShortBufferException("the output needs " + length + " bytes");
    }
  }

  private static byte[] slice(byte[] input, int offset, int length) {
    return peek(view(input, offset, length));
  }

  private static ByteBuffer view(byte[] input, int offset, int length) {
    return input == null ? ByteBuffer.allocate(0) : ByteBuffer.wrap(input, offset, length);
  }

  private static ByteBuffer tail(byte[] output, int offset) {
    return output == null || offset > output.length
        ? ByteBuffer.allocate(0)
        : ByteBuffer.wrap(output).position(offset);
  }
}
