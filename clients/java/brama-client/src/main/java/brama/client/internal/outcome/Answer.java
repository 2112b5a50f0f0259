package brama.client.internal.outcome;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import brama.client.internal.base.Checks;
import brama.client.internal.base.Throwables;
import brama.client.internal.base.Types;
import java.io.FileNotFoundException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/**
 * Extracts the HTTP status, the error codes and {@code Retry-After} from an error or a response of
 * any library. The client has no dependencies, so it looks for properties with the names that
 * libraries usually give them.
 */
final class Answer {
  private static final int MAX_HOLDERS = 16;
  private static final int MAX_OF_A_LIST = 3;

  private static final List<String> STATUSES =
      names("statuscode httpstatuscode httpstatus httpcode responsestatuscode responsecode status");
  private static final List<String> NUMBERS = names("code value");
  private static final List<String> IN_A_RESPONSE =
      names("statuscode httpstatus status statusline");
  private static final List<String> IN_AN_ERROR =
      names(
          "statuscode httpstatus status statusline response httpresponse rawresponse lastresponse"
              + " sdkhttpresponse protocolresponse errorresponse error errors stripeerror details"
              + " errordetails awserrordetails sdkerrormetadata");

  /**
   * The names of a body. Only an error has it in memory: a response could read it from the network.
   */
  private static final List<String> BODIES = names("body value");

  /** The names of a code, with the most specific first. */
  private static final List<String> CODES =
      names("errorcode code reason type errortype status error");

  private static final List<String> HEADERS =
      names("headers responseheaders httpheaders responseheaderfields");
  private static final List<String> LOOK_UPS = names("firstvalue first value values get");
  private static final List<String> TEXTS = names("asstring textvalue value");
  private static final List<String> MILLISECONDS = names("retryafterms retryaftermillis");
  private static final List<String> SECONDS =
      names("retryafter retryafterseconds retryafterduration");

  /** Its {@code reason} is a text for people. */
  private static final String WITH_FREE_REASON =
      "org.springframework.web.server.ResponseStatusException";

  private static final Pattern CODE = Pattern.compile("[A-Za-z][A-Za-z0-9_.-]{0,63}");

  /** Whether a type is about HTTP. The numeric code of a database error is no status. */
  private static final ClassValue<Boolean> IS_OF_HTTP =
      Types.named(".*(Http|HTTP|Api|Response|Status|BaseService)[^.]*");

  private static final ClassValue<Boolean> IS_TREE =
      Types.cache(type -> type.getName().matches(".*\\.(node\\.ObjectNode|gson\\.JsonObject)"));

  /** The error or the response, and the objects in it. The outer ones come first. */
  private final List<Object> holders = new ArrayList<>();

  /** The parts that were read from each holder, so that no getter runs twice. */
  private final IdentityHashMap<Object, Map<String, @Nullable Object>> parts =
      new IdentityHashMap<>(4);

  Answer(Object root) {
    holders.add(root);
    boolean isError = root instanceof Throwable;
    for (int i = 0; i < holders.size(); i++) {
      Object holder = holders.get(i);
      (isError ? IN_AN_ERROR : IN_A_RESPONSE).forEach(name -> add(part(holder, name)));
      if (holder instanceof Throwable) {
        BODIES.forEach(name -> add(part(holder, name)));
      }
    }
  }

  static boolean isCode(String text) {
    return CODE.matcher(text).matches();
  }

  /**
   * Returns whether the result is a response. Other results are not read, because their getters can
   * load data.
   */
  static boolean isResponse(Object result) {
    return IS_OF_HTTP.get(result.getClass()) || Results.of(result).isResponse();
  }

  /** Returns the error or the response itself. */
  Object root() {
    return holders.get(0);
  }

  /** Returns a part of the error itself. */
  @Nullable Object own(String name) {
    return part(root(), name);
  }

  /** Returns the HTTP status, or 0. */
  int status() {
    for (Object holder : holders) {
      int status = statusOf(holder);
      if (status != 0) {
        return status;
      }
    }
    // HttpURLConnection has this error for a 404, and libraries such as GitHub's follow it.
    return holders.get(0) instanceof FileNotFoundException missing && isOfHttp(missing) ? 404 : 0;
  }

  List<String> codes() {
    var codes = new ArrayList<String>();
    for (String name : CODES) {
      for (Object holder : holders) {
        Object value = part(holder, name);
        // The name of an HTTP status is no code, nor is the `type` of an envelope.
        boolean isStatus = value != null && name.equals("status") && statusOf(value) != 0;
        String code = isStatus ? "" : textOf(value);
        if (isCode(code)
            && !code.equals("error")
            && !codes.contains(code)
            && !(value instanceof String text && isMessage(holder, name, text))) {
          codes.add(code);
        }
      }
    }
    return codes;
  }

  /** A message of one word has the form of a code, and can be a name or a token. */
  private static boolean isMessage(Object holder, String name, String text) {
    return (name.equals("reason") || name.equals("error"))
        && holder instanceof Throwable error
        && (Throwables.messageOf(error).equals(text)
            || ErrorTypes.of(error.getClass()).contains(WITH_FREE_REASON));
  }

  @Nullable Duration retryAfter() {
    Duration time = RetryAfter.ofNumber(header("retry-after-ms"), 1);
    if (time == null) {
      String text = header("retry-after");
      time = RetryAfter.ofNumber(text, 1000);
      time = time != null || text.isEmpty() ? time : RetryAfter.ofDate(text, header("date"));
    }
    time = time != null ? time : timeIn(MILLISECONDS, 1);
    return time != null ? time : timeIn(SECONDS, 1000);
  }

  private void add(@Nullable Object value) {
    if (value instanceof List<?> list) {
      list.stream().limit(MAX_OF_A_LIST).forEach(this::addOne);
    } else {
      addOne(value);
    }
  }

  private void addOne(@Nullable Object value) {
    if (value != null
        && !(value instanceof String || value instanceof Number)
        && holders.size() < MAX_HOLDERS) {
      holders.add(Shapes.part(value, "asobject") instanceof Map<?, ?> fields ? fields : value);
    }
  }

  String header(String name) {
    for (Object holder : holders) {
      Object value = Shapes.lookUp(holder, "header", name);
      value = value != null ? value : Shapes.lookUp(holder, "firstheader", name);
      for (String getter : HEADERS) {
        value = value != null ? value : headerIn(part(holder, getter), name);
      }
      if (value instanceof Iterable<?> values) {
        var each = values.iterator();
        value = each.hasNext() ? each.next() : null;
      }
      if (value != null) {
        return textOf(value).strip();
      }
    }
    return "";
  }

  private @Nullable Duration timeIn(List<String> names, long unit) {
    for (Object holder : holders) {
      for (String name : names) {
        Object value = part(holder, name);
        Duration time =
            value instanceof Duration given ? given : RetryAfter.ofNumber(textOf(value), unit);
        if (time != null && Checks.nanos(time) > 0) { // A field without a time is often 0.
          return time;
        }
      }
    }
    return null;
  }

  private static @Nullable Object headerIn(@Nullable Object headers, String name) {
    if (headers == null) {
      return null;
    }
    Object value = Shapes.part(headers, name);
    for (String method : LOOK_UPS) {
      value = value != null ? value : Shapes.lookUp(headers, method, name);
    }
    return value;
  }

  private int statusOf(Object holder) {
    int status = statusIn(holder, STATUSES);
    return status == 0 && isOfHttp(holder) ? statusIn(holder, NUMBERS) : status;
  }

  private boolean isOfHttp(Object holder) {
    return IS_OF_HTTP.get(holder.getClass())
        || HEADERS.stream().anyMatch(name -> part(holder, name) != null);
  }

  /**
   * Returns the status, or 0. An error inside a stream has 200. Other low numbers are rather exit
   * codes or an errno.
   */
  private int statusIn(Object holder, List<String> names) {
    for (String name : names) {
      if (part(holder, name) instanceof Number number) {
        long status = number.longValue();
        if (status == 200 || (status >= 300 && status <= 599)) {
          return (int) status;
        }
      }
    }
    return 0;
  }

  /** Returns a part of the holder, which can also be a tree of Jackson or Gson. */
  private @Nullable Object part(Object holder, String name) {
    if (IS_TREE.get(holder.getClass())) {
      return Shapes.lookUp(holder, "get", name);
    } else if (!Shapes.canHave(holder.getClass(), name)) {
      return null;
    }
    Map<String, @Nullable Object> read = parts.computeIfAbsent(holder, first -> new HashMap<>());
    if (!read.containsKey(name)) {
      read.put(name, Shapes.part(holder, name));
    }
    return read.get(name);
  }

  private static String textOf(@Nullable Object value) {
    if (value instanceof String || value instanceof Number) {
      return value.toString();
    } else if (value instanceof Enum<?> constant) {
      return constant.name();
    }
    for (String name : TEXTS) {
      if (value != null && Shapes.part(value, name) instanceof String text) {
        return text;
      }
    }
    return "";
  }

  private static List<String> names(String words) {
    return List.of(words.split(" "));
  }
}
