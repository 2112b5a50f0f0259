package brama.client.internal.outcome;

import brama.client.internal.base.Redactor;
import brama.client.internal.base.Throwables;

/** Applies the rules of {@link Reason} to the texts of the client itself. */
public final class ReasonRedactor implements Redactor {
  @Override
  public String clean(String text) {
    return Reason.clean(text);
  }

  @Override
  public String describe(Throwable error) {
    return new Cause(FailureKind.typeOf(error), Throwables.messageOf(error), "", null).cleanText();
  }
}
