package jakarta.ws.rs.core;

/** Stands for the class of JAX-RS, which the client knows by its name. */
public abstract class Response {
  public abstract int getStatus();

  public abstract Object getHeaders();
}
