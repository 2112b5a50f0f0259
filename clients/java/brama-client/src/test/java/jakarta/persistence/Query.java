package jakarta.persistence;

/** Has the name by which the client knows a query that has not run. */
public interface Query {}
