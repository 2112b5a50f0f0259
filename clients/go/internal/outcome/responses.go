package outcome

import (
	"io"
	"net/http"
	"reflect"
	"strings"
)

// IsRejectionByProxy reports whether `brama proxy` has answered in place of the dependency.
func IsRejectionByProxy(response *http.Response) bool {
	return response != nil && response.StatusCode == http.StatusServiceUnavailable && response.Header.Get("Brama-Rejected") != ""
}

// responseIn is the response through which statusPath leads, or nil.
func (s *shape) responseIn(err error) (response *http.Response) {
	if len(s.statusPath) > 1 {
		response = valueAt[*http.Response](err, s.statusPath[:len(s.statusPath)-1])
	}
	return response
}

// responseReaderOf returns nil unless t, a pointer to a struct, is the response of an HTTP library.
// The reader runs no code of the program, and returns nil for a value without a response.
func responseReaderOf(t reflect.Type) func(result any) *http.Response {
	if t == reflect.TypeFor[*http.Response]() {
		return func(result any) *http.Response { return result.(*http.Response) }
	} else if qualifiedName(t) == "fasthttp.Response" {
		return partsReader(fieldPath(t, "Header", "statusCode"), nil)
	} else if !strings.Contains(strings.ToLower(plainTypeName(t)), "resp") {
		return nil // A record of the program, such as that of a webhook's delivery, can keep a response.
	}
	var header, body []int
	for _, field := range reflect.VisibleFields(t.Elem()) {
		switch {
		case !field.IsExported():
		// resty, req and go-github wrap the standard type.
		case field.Type == reflect.TypeFor[*http.Response]():
			return func(result any) *http.Response { return valueAt[*http.Response](result, field.Index) }
		case field.Type == reflect.TypeFor[http.Header]():
			header = field.Index
		case field.Type == reflect.TypeFor[io.ReadCloser]():
			body = field.Index
		}
	}
	// The clients of Elasticsearch and OpenSearch copy its parts.
	if status := fieldPath(t, "StatusCode"); status != nil && header != nil && body != nil {
		return partsReader(status, header)
	}
	return nil
}

func partsReader(statusPath, headerPath []int) func(any) *http.Response {
	return func(result any) *http.Response {
		if status := fieldAt(result, statusPath); status.CanInt() {
			return &http.Response{StatusCode: int(status.Int()), Header: valueAt[http.Header](result, headerPath)}
		}
		return nil
	}
}
