package com.amazonaws.cloudhsm.jce.jni.exception;

/** A key's attributes do not permit the operation. */
public class KeyUsageException extends CloudHsmException {
  private static final long serialVersionUID = 1L;

  public KeyUsageException(String message) {
    super(KEY_FUNCTION_NOT_PERMITTED, message);
  }

  /** False, so that it reaches the application as it is, and not as a JCA exception. */
  @Override
  public boolean isBadInput() {
    return false;
  }
}
