package casemate.jce.hsm;

import java.security.ProviderException;
import java.util.function.Function;

/** An HSM refused a request, or no HSM could be reached. */
public class HsmException extends ProviderException {
  private static final long serialVersionUID = 1L;

  /** The code of failures in the client, such as a bad configuration or a missed deadline. */
  public static final int CLIENT = 0;

  public static final int MESSAGE_TOO_LARGE = 6;
  public static final int LOGIN_REQUIRED = 60;
  public static final int PASSWORD_INCORRECT = 62;
  public static final int PASSWORD_LENGTH = 63;
  public static final int USER_LOCKED = 64;
  public static final int ALREADY_LOGGED_IN = 66;
  public static final int TICKET_INVALID = 67;
  public static final int OBJECT_NOT_FOUND = 100;
  public static final int KEY_FUNCTION_NOT_PERMITTED = 144;
  public static final int KEY_SIZE_RANGE = 145;
  public static final int DATA_LENGTH = 151;
  public static final int DATA_INVALID = 152;
  public static final int ENCRYPTED_DATA_INVALID = 153;
  public static final int ENCRYPTED_DATA_LENGTH = 154;
  public static final int KEY_NOT_APPROVED = 163;
  public static final int CLUSTER_RESTORED = 211;

  private final int code;

  public HsmException(int code, String message) {
    super(message);
    this.code = code;
  }

  /** Returns the code from docs/reference/errors.md, or {@link #CLIENT}. */
  public int code() {
    return code;
  }

  /** Whether the key, template, parameters or data caused the failure. */
  public boolean isBadInput() {
    return code == MESSAGE_TOO_LARGE || (code >= OBJECT_NOT_FOUND && code <= KEY_NOT_APPROVED);
  }

  /** Whether the user name or password was rejected. */
  public boolean isBadCredentials() {
    return code == PASSWORD_INCORRECT || code == PASSWORD_LENGTH;
  }

  /** Whether there is no login, or it is no longer valid. */
  public boolean needsLogin() {
    return code == LOGIN_REQUIRED || code == TICKET_INVALID || code == CLUSTER_RESTORED;
  }

  /**
   * Converts bad input to a standard JCA exception. Any other failure is thrown as it is, so that
   * an outage never looks like a wrong key or corrupt data.
   */
  public <E extends Exception> E as(Function<String, E> standard) {
    if (!isBadInput()) {
      throw this;
    }
    E exception = standard.apply(getMessage());
    exception.initCause(this);
    return exception;
  }
}
