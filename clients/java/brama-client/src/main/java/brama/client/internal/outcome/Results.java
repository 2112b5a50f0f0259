package brama.client.internal.outcome;

import brama.client.internal.base.Types;
import java.util.List;
import java.util.concurrent.CompletionStage;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/**
 * Classifies the value that a guarded call returns. Most are plain successes, but a response can
 * have a failing status, and a future, a stream or a query can still fail later.
 */
public enum Results {
  PLAIN,
  /** A query or a session that has not asked its database yet. */
  QUERY,
  /** The HTTP response of a library. */
  RESPONSE,
  /** A success, although an error can still come while the caller reads it. */
  STREAM,
  STAGE,
  /** Work that ends later, and whose end the client cannot see. */
  PENDING,
  /** The HTTP response of the JDK. */
  HTTP;

  /** The types of pending work. They go by name, since a program can lack these libraries. */
  private static final Pattern ENDS_LATER =
      Pattern.compile(
          "java\\.util\\.concurrent\\.(Future|Flow\\$Publisher)|org\\.reactivestreams\\.Publisher"
              + "|io\\.reactivex\\..*(Observable|Single|Maybe|Completable)Source"
              + "|(io\\.vertx\\.core|scala\\.concurrent)\\.Future|io\\.smallrye\\.mutiny\\.Uni"
              + "|kotlinx\\.coroutines\\.(Job|flow\\.Flow)");

  /** The streams of models and of RPCs, and requests that are not sent yet. */
  private static final Pattern STREAMS =
      Pattern.compile(
          ".*[.$]((Async)?StreamResponse|(Stream|Call)ResponseSpec|BlockingClientCall"
              + "|(Response|BlockingResponse|Server|Bidi|Iterable|Event)Stream)"
              + "|dev\\.langchain4j\\..*TokenStream|okhttp3\\.(Call|sse\\.EventSource)"
              + "|retrofit2\\.Call");

  private static final Pattern QUERIES =
      Pattern.compile(
          "(jakarta|javax)\\.persistence\\.(Query|EntityManager)"
              + "|org\\.hibernate\\.query\\.CommonQueryContract|org\\.jooq\\.Query"
              + "|com\\.mongodb\\.client\\.MongoIterable|com\\.querydsl\\.core\\.Fetchable"
              + "|org\\.springframework\\..*((Jdbc|Database)Client\\$\\w+|\\.RowsFetch)Spec"
              + "|org\\.jdbi\\..*\\.(ResultIterable|SqlStatement)");

  private static final Pattern RESPONSES =
      Pattern.compile(
          "(okhttp3|retrofit2|feign|(jakarta|javax)\\.ws\\.rs\\.core)\\.Response"
              + "|org\\.apache\\.(hc\\.core5\\.)?http\\.HttpResponse"
              + "|org\\.springframework\\..*\\.(ResponseEntity|Client(Http)?Response)"
              + "|(io\\.(vertx|micronaut)|kong|com\\.google\\.api)\\..*\\.Http(Client)?Response"
              + "|org\\.(asynchttpclient|eclipse\\.jetty\\.client(\\.api)?)\\.Response");

  private static final List<Results> ALL = List.of(values());

  private static final ClassValue<Integer> BY_TYPE = Types.cache(type -> ALL.indexOf(ofType(type)));

  public static Results of(@Nullable Object result) {
    return result == null ? PLAIN : ALL.get(BY_TYPE.get(result.getClass()));
  }

  public boolean isResponse() {
    return this == RESPONSE || this == HTTP;
  }

  private static Results ofType(Class<?> type) {
    if (CompletionStage.class.isAssignableFrom(type)) {
      return STAGE;
    } else if (type.getName().equals("java.net.http.HttpResponse")) {
      return HTTP;
    } else if (ENDS_LATER.matcher(type.getName()).matches()) {
      return PENDING;
    }
    int own = ALL.indexOf(successByName(type.getName()));
    Results kind = ALL.get(Types.parents(type).map(BY_TYPE::get).reduce(own, Math::max));
    // The pages of Azure extend its stream.
    return kind == STREAM && type.getName().contains("Paged") ? PLAIN : kind;
  }

  private static Results successByName(String type) {
    if (STREAMS.matcher(type).matches()) {
      return STREAM;
    } else if (RESPONSES.matcher(type).matches()) {
      return RESPONSE;
    }
    return QUERIES.matcher(type).matches() ? QUERY : PLAIN;
  }
}
