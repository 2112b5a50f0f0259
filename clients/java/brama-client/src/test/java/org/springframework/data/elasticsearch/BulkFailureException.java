package org.springframework.data.elasticsearch;

import java.util.Map;

/** The name and the shape of this error in Spring Data Elasticsearch 5.5. */
@SuppressWarnings("serial")
public final class BulkFailureException extends RuntimeException {
  public record FailureDetails(Integer status, String errorMessage) {}

  private final Map<String, ?> failedDocuments;

  public BulkFailureException(Map<String, ?> failedDocuments) {
    super("Bulk operation has failures [" + failedDocuments + "]");
    this.failedDocuments = failedDocuments;
  }

  public Map<String, ?> getFailedDocuments() {
    return failedDocuments;
  }
}
