package outcome

import (
	"net/http"
	"testing"
	"time"
)

func TestADateInRetryAfterCountsFromTheDateOfTheResponse(t *testing.T) {
	sent := time.Now().Add(time.Hour)
	header := http.Header{"Retry-After": {sent.Add(3 * time.Second).UTC().Format(http.TimeFormat)}}
	header.Set("Date", sent.UTC().Format(http.TimeFormat))
	equal(t, RetryAfter(header), 3*time.Second)
	header.Set("Date", "today")
	equal(t, RetryAfter(header) > 50*time.Minute, true)
}
