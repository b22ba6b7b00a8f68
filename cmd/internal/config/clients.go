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
			"set it if routers are behind a load balancer, otherwise clients stay with the router they first reached; 0 for never",
			(*duration)(&c.ConnectionAgeMax), noneOrBetween(&c.ConnectionAgeMax, time.Second, 720*time.Hour)},
		{"grpc.max-connection-age-grace", "DURATION",
			"how long calls may continue on a connection that has reached -grpc.max-connection-age, 1s to 1h; " +
				"then they fail with UNAVAILABLE; note that a query may take up to 18s",
			(*duration)(&c.ConnectionAgeGrace), between(&c.ConnectionAgeGrace, time.Second, time.Hour)},
		// The minimum of 8 MiB leaves room for imports, which send up to 4 MiB in one request.
		{"grpc.max-request-bytes", "BYTES", "largest request to -grpc.address, after decompression, 8MiB to 100MiB; larger ones fail with RESOURCE_EXHAUSTED",
			(*byteCount)(&c.RequestBytesMax), between(&c.RequestBytesMax, 8<<20, router.MaxMessageBytes)},
		{"grpc.max-answer-bytes", "BYTES", "largest response, 1MiB to 100MiB; larger ones fail with INVALID_ARGUMENT; " +
			"set it no higher than what clients accept: they retry a query 50 times if they cannot accept its response",
			(*byteCount)(&c.AnswerBytesMax), between(&c.AnswerBytesMax, 1<<20, router.MaxMessageBytes)},
	}
}
