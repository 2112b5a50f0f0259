package brama.client.internal.base;

/** What decides about calls while the cluster cannot. The builder has the same choices. */
public enum OfflineChoice {
  LOCAL,
  ALLOW,
  REJECT
}
