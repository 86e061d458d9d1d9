package com.amazonaws.cloudhsm.jce.jni.exception;

/** No HSM could be reached, or the client failed. */
public class ProviderException extends InternalException {
  private static final long serialVersionUID = 1L;

  public ProviderException(String message) {
    super(CLIENT, message);
  }
}
