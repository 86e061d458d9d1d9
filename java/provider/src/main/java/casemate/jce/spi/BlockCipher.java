package casemate.jce.spi;

import casemate.jce.hsm.Attribute;
import casemate.jce.hsm.HsmObject;
import casemate.jce.hsm.Mechanism;
import casemate.jce.key.KeyAlgorithm;
import casemate.jce.key.Token;
import java.nio.ByteBuffer;
import java.security.AlgorithmParameters;
import java.security.InvalidAlgorithmParameterException;
import java.security.SecureRandom;
import java.security.spec.AlgorithmParameterSpec;
import java.util.Arrays;
import javax.crypto.BadPaddingException;
import javax.crypto.Cipher;
import javax.crypto.IllegalBlockSizeException;
import javax.crypto.spec.IvParameterSpec;

/**
 * AES and triple DES in the streaming modes. Each request carries its own chaining value, so any
 * HSM can continue a stream.
 */
final class BlockCipher extends HsmCipher {
  enum Mode {
    ECB,
    CBC,
    CTR
  }

  enum Padding {
    NONE,
    PKCS5,
    /** XML Encryption's: only the last byte counts, so PKCS#5 padding is a valid form of it. */
    ISO10126
  }

  private static final int REQUEST_BYTES = 512 << 10;

  private final Mode mode;
  private final Padding padding;
  private final boolean padded;
  private final int block;
  private byte[] iv;
  private byte[] chain;

  BlockCipher(Token token, KeyAlgorithm algorithm, Mode mode, Padding padding) {
    super(token, algorithm, IvParameterSpec.class);
    this.mode = mode;
    this.padding = padding;
    this.padded = padding != Padding.NONE;
    this.block = algorithm == KeyAlgorithm.AES ? 16 : 8;
  }

  @Override
  boolean supports(int operation) {
    boolean wraps =
        algorithm == KeyAlgorithm.AES
            && padding != Padding.ISO10126
            && (mode == Mode.CBC || (mode == Mode.ECB && !padded));
    return wraps || operation == Cipher.ENCRYPT_MODE || operation == Cipher.DECRYPT_MODE;
  }

  @Override
  void configure(AlgorithmParameterSpec spec, SecureRandom random)
      throws InvalidAlgorithmParameterException {
    if (mode == Mode.ECB) {
      Parameters.requireNone(spec);
    } else if (spec instanceof IvParameterSpec given && given.getIV().length == block) {
      iv = given.getIV();
    } else if (spec == null && encrypting) {
      iv = new byte[block];
      random.nextBytes(iv);
    } else {
      throw new InvalidAlgorithmParameterException(
          "expected an IvParameterSpec of " + block + " bytes");
    }
    reset();
  }

  /** The mechanism for wrapping, where the HSM must add the padding. */
  @Override
  Mechanism mechanism() {
    return padded ? Mechanism.AES_CBC_PAD.withIv(iv) : unpadded(iv);
  }

  /** The HSM would fill the last block with zeros, and the JCA cannot pass on the key's length. */
  @Override
  void checkWrappable(HsmObject target) throws IllegalBlockSizeException {
    boolean secret = target.attributes().has(Attribute.VALUE_LEN);
    if (!padded && secret && target.attributes().number(Attribute.VALUE_LEN) % block != 0) {
      throw new IllegalBlockSizeException("the key is not a multiple of " + block + " bytes");
    }
  }

  @Override
  int updateSize(int inputLength) {
    // The last block of a ciphertext is held back until its padding can be removed.
    int available = pending.size() + inputLength - (padded && !encrypting ? 1 : 0);
    return available / block * block;
  }

  @Override
  byte[] update(byte[] input) {
    int ready = updateSize(input.length);
    byte[] all = pending.followedBy(input);
    byte[] next = chain.clone();
    byte[] output = transform(all, ready, next);
    chain = next;
    pending.reset();
    pending.add(all, ready, all.length - ready);
    return output;
  }

  @Override
  byte[] finish(byte[] input) throws IllegalBlockSizeException, BadPaddingException {
    byte[] blocks = padded && encrypting ? pad(input) : input;
    if (mode != Mode.CTR && blocks.length % block != 0) {
      throw new IllegalBlockSizeException("the input is not a multiple of " + block + " bytes");
    }
    byte[] output = transform(blocks, blocks.length, chain.clone());
    return padded && !encrypting && output.length > 0 ? unpad(output) : output;
  }

  @Override
  void reset() {
    super.reset();
    chain = iv == null ? new byte[0] : iv;
  }

  @Override
  protected int engineGetBlockSize() {
    return block;
  }

  @Override
  protected int engineGetOutputSize(int inputLength) {
    int total = Math.addExact(pending.size(), inputLength);
    return padded && encrypting ? Math.addExact(total, block - total % block) : total;
  }

  @Override
  protected byte[] engineGetIV() {
    return iv == null ? null : iv.clone();
  }

  @Override
  protected AlgorithmParameters engineGetParameters() {
    return iv == null ? null : Parameters.of(algorithm.standardName, new IvParameterSpec(iv));
  }

  /** Transforms the first {@code length} bytes and advances {@code state} in place. */
  private byte[] transform(byte[] input, int length, byte[] state) {
    ByteBuffer output = ByteBuffer.allocate(length);
    while (output.hasRemaining()) {
      byte[] part =
          Arrays.copyOfRange(
              input,
              output.position(),
              output.position() + Math.min(output.remaining(), REQUEST_BYTES));
      byte[] result =
          encrypting
              ? token.connection().encrypt(key.object(), unpadded(state), part).data()
              : token.connection().decrypt(key.object(), unpadded(state), part);
      output.put(result);
      if (mode == Mode.CBC) {
        System.arraycopy(encrypting ? result : part, part.length - block, state, 0, block);
      } else if (mode == Mode.CTR) {
        increment(state, part.length / block);
      }
    }
    return output.array();
  }

  private Mechanism unpadded(byte[] state) {
    boolean aes = algorithm == KeyAlgorithm.AES;
    return switch (mode) {
      case ECB -> aes ? Mechanism.AES_ECB : Mechanism.DES3_ECB;
      case CBC -> (aes ? Mechanism.AES_CBC : Mechanism.DES3_CBC).withIv(state);
      case CTR -> Mechanism.aesCtr(state);
    };
  }

  private static void increment(byte[] counter, int blocks) {
    int carry = blocks;
    for (int i = counter.length - 1; i >= 0; i--) {
      carry += Byte.toUnsignedInt(counter[i]);
      counter[i] = (byte) carry;
      carry >>>= 8;
    }
  }

  private byte[] pad(byte[] data) {
    int count = block - data.length % block;
    byte[] blocks = Arrays.copyOf(data, data.length + count);
    Arrays.fill(blocks, data.length, blocks.length, (byte) count);
    return blocks;
  }

  /** Examines the whole last block, without branching on its content. */
  private byte[] unpad(byte[] data) throws BadPaddingException {
    int count = Byte.toUnsignedInt(data[data.length - 1]);
    int wrong = ((count - 1) | (block - count)) >> 31;
    for (int i = 0; padding == Padding.PKCS5 && i < block; i++) {
      wrong |= ((i - count) >> 31) & (Byte.toUnsignedInt(data[data.length - 1 - i]) ^ count);
    }
    if (wrong != 0) {
      throw new BadPaddingException("invalid padding: the ciphertext or the key is wrong");
    }
    return Arrays.copyOf(data, data.length - count);
  }
}
