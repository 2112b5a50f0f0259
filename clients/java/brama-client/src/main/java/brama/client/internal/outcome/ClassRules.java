package brama.client.internal.outcome;

/** The rules of a policy for classes of failures, which decide the class of an error. */
public interface ClassRules {
  /** Returns whether a rule has exactly this name. */
  boolean hasRule(String errorClass);

  /** Returns whether a rule of the policy applies. Only such a rule makes a status the class. */
  boolean hasStatedRule(String errorClass);

  /** Returns whether the failures of this class are ignored. */
  boolean ignores(String errorClass);
}
