package brama.integration;

import brama.client.RejectedException;
import java.time.Duration;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.RestControllerAdvice;

/** The handler of the client's README. */
@RestControllerAdvice
class Unavailable {
  @ExceptionHandler
  ResponseEntity<Void> answer(RejectedException rejected) {
    var answer = ResponseEntity.status(503);
    Duration wait = rejected.rejection().retryAfter();
    if (wait != null) {
      answer.header("Retry-After", String.valueOf(wait.plusNanos(999_999_999).toSeconds()));
    }
    return answer.build();
  }
}
