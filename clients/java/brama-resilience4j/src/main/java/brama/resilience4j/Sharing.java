package brama.resilience4j;

/** Where a breaker has its state, and where its rules come from. */
public enum Sharing {
  /** The fleet shares the state. The breaker's configuration becomes the policy. */
  SHARED,
  /** The fleet shares the state, and sheds a part of the calls instead of opening at a rate. */
  ADAPTIVE,
  /** The fleet shares the state. The breaker declares no policy, so the cluster's rules hold. */
  NO_POLICY,
  /** The breaker is Resilience4j's own, and the cluster does not know it. */
  LOCAL
}
