package brama.client.internal.base;

/** Removes the secrets from a text before it goes into the log or into an exception. */
public interface Redactor {
  /** Returns the first line of the text, without secrets. */
  String clean(String text);

  /** Returns the type and the message of the error, without secrets. */
  String describe(Throwable error);
}
