package brama.client;

/**
 * What has stopped a call, in a {@link RejectedException}. Serialized exceptions have the name of
 * this type, so it stays in this package. It has one constant for each {@code RejectionKind}.
 */
enum RejectionCause {
  OPEN,
  HALF_OPEN,
  FORCED,
  SUSPENDED,
  RAMP,
  HOLD,
  OFFLINE,
  SHEDDING,
  UNANSWERED
}
