import brama.client.BramaClient;

/** Prints the result of a guarded call, for scripts/package-clients. */
class Charge {
  public static void main(String[] arguments) throws Exception {
    try (BramaClient brama = BramaClient.create()) {
      String result = brama.circuitBuilder("payments").build().call(() -> "charged");
      System.out.println(result);
    }
  }
}
