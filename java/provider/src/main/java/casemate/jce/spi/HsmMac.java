package casemate.jce.spi;

import casemate.jce.hsm.Attribute;
import casemate.jce.hsm.Mechanism;
import casemate.jce.key.HsmKey;
import casemate.jce.key.KeyAlgorithm;
import casemate.jce.key.Token;
import java.security.InvalidAlgorithmParameterException;
import java.security.InvalidKeyException;
import java.security.Key;
import java.security.spec.AlgorithmParameterSpec;
import javax.crypto.MacSpi;

/** HMAC and AES-CMAC. */
class HsmMac extends MacSpi {
  private final Token token;
  private final KeyAlgorithm algorithm;
  private final Mechanism mechanism;
  private final int length;
  private final InputBuffer message = new InputBuffer();
  private HsmKey key;

  HsmMac(Token token, KeyAlgorithm algorithm, Mechanism mechanism, int length) {
    this.token = token;
    this.algorithm = algorithm;
    this.mechanism = mechanism;
    this.length = length;
  }

  @Override
  protected int engineGetMacLength() {
    return length;
  }

  @Override
  protected void engineInit(Key key, AlgorithmParameterSpec spec)
      throws InvalidKeyException, InvalidAlgorithmParameterException {
    Parameters.requireNone(spec);
    boolean isAes = token.owns(key) && key.getAlgorithm().equals(KeyAlgorithm.AES.standardName);
    KeyAlgorithm expected =
        isAes && token.profile().hmacAcceptsAesKeys() ? KeyAlgorithm.AES : algorithm;
    this.key = token.usable(key, expected, Attribute.SIGN);
    message.reset();
  }

  @Override
  protected void engineUpdate(byte input) {
    engineUpdate(new byte[] {input}, 0, 1);
  }

  @Override
  protected void engineUpdate(byte[] input, int offset, int count) {
    message.add(input, offset, count);
  }

  @Override
  protected byte[] engineDoFinal() {
    try {
      return token.connection().sign(key.object(), mechanism, message.toArray());
    } finally {
      message.reset();
    }
  }

  @Override
  protected void engineReset() {
    message.reset();
  }
}
