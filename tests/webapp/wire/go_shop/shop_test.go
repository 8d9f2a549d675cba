package shop

import (
	"net/http/httptest"
	"testing"
)

// This client obeys no proxy variable.
func TestEachRequestCountsOnce(t *testing.T) {
	server := httptest.NewServer(Handler())
	defer server.Close()
	for path, key := range map[string]string{"/book": "seats", "/visit": "visits"} {
		response, err := server.Client().Post(server.URL+path, "text/plain", nil)
		if err != nil || response.StatusCode != 200 || redis("GET", key) != 1 {
			t.Fatal(path, err, redis("GET", key))
		}
	}
}
