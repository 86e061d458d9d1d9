package casemate.jce.hsm;

import java.util.function.Consumer;

/** A PKCS#11 mechanism with its parameter, as crates/clients/jni/src/mechanism.rs reads it. */
public final class Mechanism {
  public static final Mechanism RSA_PKCS = of(0x1);
  public static final Mechanism RSA_X_509 = of(0x3);
  public static final Mechanism ML_KEM = of(0x17);
  public static final Mechanism ML_DSA = of(0x1d);
  public static final Mechanism ML_DSA_EXTERNAL_MU = of(0x80435301L);
  public static final Mechanism DES3_ECB = of(0x132);
  public static final Mechanism DES3_CBC = of(0x133);
  public static final Mechanism ECDSA = of(0x1041);
  public static final Mechanism AES_ECB = of(0x1081);
  public static final Mechanism AES_CBC = of(0x1082);
  public static final Mechanism AES_CBC_PAD = of(0x1085);
  public static final Mechanism AES_CMAC = of(0x108a);
  public static final Mechanism AES_KEY_WRAP = of(0x2109);
  public static final Mechanism AES_KEY_WRAP_KWP = of(0x210b);
  public static final Mechanism AES_KEY_WRAP_PKCS5 = of(0x8000210aL);

  private final long number;
  private final Consumer<Request> parameter;

  private Mechanism(long number, Consumer<Request> parameter) {
    this.number = number;
    this.parameter = parameter;
  }

  /** Returns the mechanism with this {@code CKM_} number and no parameter. */
  public static Mechanism of(long number) {
    return new Mechanism(number, null);
  }

  public Mechanism withIv(byte[] iv) {
    return new Mechanism(number, out -> out.bytes(iv));
  }

  public static Mechanism aesCtr(byte[] counter) {
    return new Mechanism(0x1086, out -> out.bytes(counter));
  }

  /** With an empty IV, the HSM generates one. */
  public static Mechanism aesGcm(byte[] iv, byte[] aad, int tagBits) {
    return new Mechanism(0x1087, out -> out.bytes(iv).bytes(aad).number(tagBits));
  }

  public static Mechanism rsaOaep(Digest digest, Digest mask, byte[] label) {
    return new Mechanism(
        0x9, out -> out.number(digest.wireNumber()).number(mask.wireNumber()).bytes(label));
  }

  public static Mechanism rsaAesKeyWrap(Mechanism oaep) {
    return new Mechanism(0x1054, oaep.parameter);
  }

  public static Mechanism rsaPss(Digest digest, Digest mask, int saltBytes) {
    return new Mechanism(
        0xd, out -> out.number(digest.wireNumber()).number(mask.wireNumber()).number(saltBytes));
  }

  public static Mechanism eddsa(boolean prehashed, byte[] context) {
    return new Mechanism(0x1057, out -> out.number(prehashed ? 1 : 0).bytes(context));
  }

  /** ECDH with the X9.63 KDF, or without a KDF if {@code kdf} is null. */
  public static Mechanism ecdh(Digest kdf, byte[] sharedInfo, byte[] peerPoint) {
    return new Mechanism(
        0x1050,
        out ->
            (kdf == null ? out.number(0) : out.number(1).number(kdf.wireNumber()))
                .bytes(sharedInfo)
                .bytes(peerPoint));
  }

  /** SP 800-108 in counter mode with AES-CMAC. */
  public static Mechanism counterKdf(byte[] prefix, int counterBits, byte[] suffix) {
    return new Mechanism(0x3ac, out -> out.bytes(prefix).number(counterBits).bytes(suffix));
  }

  void writeTo(Request out) {
    out.number(number).number(parameter == null ? 0 : 1);
    if (parameter != null) {
      parameter.accept(out);
    }
  }
}
