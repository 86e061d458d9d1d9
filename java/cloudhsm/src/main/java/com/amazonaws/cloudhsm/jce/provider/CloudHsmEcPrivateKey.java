package com.amazonaws.cloudhsm.jce.provider;

import casemate.jce.hsm.HsmObject;
import casemate.jce.key.HsmPrivateKey;
import casemate.jce.key.Token;
import java.math.BigInteger;
import java.security.ProviderException;
import java.security.interfaces.ECPrivateKey;

/** An EC private key in the HSM. Its scalar is null unless it may be extracted. */
public class CloudHsmEcPrivateKey extends HsmPrivateKey.Ec implements CloudHsmKey, ECPrivateKey {
  private static final long serialVersionUID = 1L;
  private static final StackWalker STACK =
      StackWalker.getInstance(StackWalker.Option.RETAIN_CLASS_REFERENCE);

  CloudHsmEcPrivateKey(Token token, HsmObject object) {
    super(token, object);
  }

  /**
   * SunEC accepts every ECPrivateKey at init, and fails only when it reads the scalar. This is the
   * one method that it calls before, so failing here makes the JCA try the next provider.
   */
  @Override
  public String getAlgorithm() {
    if (getFormat() == null && STACK.getCallerClass().getPackageName().equals("sun.security.ec")) {
      throw new ProviderException("SunEC cannot use a key in the HSM: use the CloudHSM provider");
    }
    return super.getAlgorithm();
  }

  @Override
  public BigInteger getS() {
    return extracted().map(key -> ((ECPrivateKey) key).getS()).orElse(null);
  }
}
