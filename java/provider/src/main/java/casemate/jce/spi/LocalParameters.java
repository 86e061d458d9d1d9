package casemate.jce.spi;

import java.io.IOException;
import java.security.AlgorithmParameters;
import java.security.AlgorithmParametersSpi;
import java.security.GeneralSecurityException;
import java.security.ProviderException;
import java.security.spec.AlgorithmParameterSpec;
import java.security.spec.InvalidParameterSpecException;

/** The JDK's AlgorithmParameters, for libraries that ask a named provider for them too. */
final class LocalParameters extends AlgorithmParametersSpi {
  private final AlgorithmParameters parameters;

  /** The JDK's provider is named, because ours may come before it. */
  LocalParameters(String algorithm, String jdkProvider) {
    try {
      parameters = AlgorithmParameters.getInstance(algorithm, jdkProvider);
    } catch (GeneralSecurityException e) {
      throw new ProviderException("the JDK has no " + algorithm + " parameters", e);
    }
  }

  @Override
  protected void engineInit(AlgorithmParameterSpec spec) throws InvalidParameterSpecException {
    parameters.init(spec);
  }

  @Override
  protected void engineInit(byte[] encoded) throws IOException {
    parameters.init(encoded);
  }

  @Override
  protected void engineInit(byte[] encoded, String format) throws IOException {
    parameters.init(encoded, format);
  }

  @Override
  protected <T extends AlgorithmParameterSpec> T engineGetParameterSpec(Class<T> type)
      throws InvalidParameterSpecException {
    return parameters.getParameterSpec(type);
  }

  @Override
  protected byte[] engineGetEncoded() throws IOException {
    return parameters.getEncoded();
  }

  @Override
  protected byte[] engineGetEncoded(String format) throws IOException {
    return parameters.getEncoded(format);
  }

  @Override
  protected String engineToString() {
    return parameters.toString();
  }
}
