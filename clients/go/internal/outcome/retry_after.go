package outcome

import (
	"cmp"
	"errors"
	"net/http"
	"strconv"
	"time"
)

func retryOfHeader(header http.Header) retryTime {
	return cmp.Or(parseRetry(header.Get("Retry-After-Ms"), time.Millisecond), standardRetry(header))
}

// standardRetry reads only Retry-After, as seconds or as a date.
func standardRetry(header http.Header) retryTime {
	text := header.Get("Retry-After")
	if seconds := parseRetry(text, time.Second); seconds.isStated || text == "" {
		return seconds
	} else if _, err := http.ParseTime(text); err != nil {
		return retryTime{}
	}
	return retryIn(float64(max(RetryAfter(header), 0)), time.Nanosecond)
}

func parseRetry(text string, unit time.Duration) retryTime {
	if text != "" && text[0] >= '0' && text[0] <= '9' {
		if count, err := strconv.ParseFloat(text, 64); err == nil {
			return retryIn(count, unit)
		}
	}
	return retryTime{}
}

func retryIn(count float64, unit time.Duration) retryTime {
	return retryTime{time.Duration(min(count*float64(unit), float64(maxRetryAfter))), true}
}

// RetryAfter reads seconds, or a date that counts from Date. It is 0 without a valid header.
func RetryAfter(header http.Header) time.Duration {
	text := header.Get("Retry-After")
	if seconds, err := strconv.ParseUint(text, 10, 32); err == nil || errors.Is(err, strconv.ErrRange) {
		return time.Duration(seconds) * time.Second
	}
	until, err := http.ParseTime(text)
	if err != nil {
		return 0
	}
	if sent, err := http.ParseTime(header.Get("Date")); err == nil {
		return until.Sub(sent)
	}
	return time.Until(until)
}

// IsQuotaRefusal reports whether the response is a 403 with a valid Retry-After.
func IsQuotaRefusal(response *http.Response) bool {
	return response.StatusCode == http.StatusForbidden && standardRetry(response.Header).isStated
}
