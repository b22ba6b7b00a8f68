package config

import (
	"time"

	"github.com/skerrydb/skerry/router"
)

// Clients holds the limits on the connections and messages of the public API.
type Clients struct {
	// ConnectionAgeMax is the age at which connections are closed gracefully; 0 means never.
	ConnectionAgeMax time.Duration
	// ConnectionAgeGrace is how long calls may continue on a connection that has reached that age.
	ConnectionAgeGrace time.Duration
	// RequestBytesMax and AnswerBytesMax limit the encoded, uncompressed size of one request and of one response.
	RequestBytesMax, AnswerBytesMax int64
}

func defaultClients() Clients {
	return Clients{ConnectionAgeGrace: 30 * time.Second, RequestBytesMax: router.MaxMessageBytes, AnswerBytesMax: router.MaxMessageBytes}
}

func (c *Clients) settings() settings {
	return settings{
		{"grpc.max-connection-age", "DURATION", "close clients' connections to -grpc.address at this age, plus or minus 10%; " +
			"use it behind a load balancer, so that clients find new routers; 0 for never",
			(*duration)(&c.ConnectionAgeMax), noneOrBetween(c.ConnectionAgeMax, time.Second, 720*time.Hour)},
		{"grpc.max-connection-age-grace", "DURATION",
			"grace period for requests after -grpc.max-connection-age, 1s to 1h; " +
				"then they fail with UNAVAILABLE; a query may take 18s",
			(*duration)(&c.ConnectionAgeGrace), between(c.ConnectionAgeGrace, time.Second, time.Hour)},
		// The minimum of 8 MiB leaves room for imports, which send up to 4 MiB in one request.
		{"grpc.max-request-bytes", "BYTES", "largest request to -grpc.address, after decompression, 8MiB to 100MiB; larger ones fail with RESOURCE_EXHAUSTED",
			(*byteCount)(&c.RequestBytesMax), between(c.RequestBytesMax, 8<<20, router.MaxMessageBytes)},
		{"grpc.max-answer-bytes", "BYTES", "largest response, 1MiB to 100MiB; larger ones fail with INVALID_ARGUMENT; " +
			"keep it within the clients' limit, or they retry oversized queries 50 times",
			(*byteCount)(&c.AnswerBytesMax), between(c.AnswerBytesMax, 1<<20, router.MaxMessageBytes)},
	}
}
