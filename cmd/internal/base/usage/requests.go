package usage

import (
	"errors"
	"flag"
	"fmt"
	"math"
	"strconv"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
)

// Price is the value of a flag, without a currency.
type Price float64

// maxPrice keeps every cost finite.
const maxPrice = 1e9

// Set implements flag.Value.
func (p *Price) Set(text string) error {
	value, err := strconv.ParseFloat(text, 64)
	if err != nil || math.Signbit(value) || !(value <= maxPrice) {
		return errors.New("want a number from 0 to 1e9 without a currency, such as 0.023")
	}
	*p = Price(value)
	return nil
}

func (p *Price) String() string { return fmt.Sprint(float64(*p)) }

// RequestPrices are the prices of a million requests to the bucket.
type RequestPrices struct{ Put, Get Price }

// PriceFlags defines the flags for the prices. The defaults are those of S3 in US dollars.
func PriceFlags(set *flag.FlagSet) *RequestPrices {
	p := &RequestPrices{Put: 5, Get: 0.4}
	set.Var(&p.Put, "put-price", "`NUMBER` price of a million PUT requests to the bucket")
	set.Var(&p.Get, "get-price", "`NUMBER` price of a million GET requests to the bucket")
	return p
}

// Requests are the bucket requests of ingestion and compaction, which write each object once and read it about once.
type Requests struct {
	PutsPerSecond float64 `json:"puts_per_second"`
	PutsPerMonth  uint64  `json:"puts_per_month"`
	CostPerMonth  float64 `json:"cost_per_month"`
}

// Of returns the requests for a number of objects per second.
func (p RequestPrices) Of(objects float64) *Requests {
	const monthSeconds = 30 * 24 * 3600
	puts := objects * monthSeconds
	return &Requests{objects, uint64(puts), puts / 1e6 * float64(p.Put+p.Get)}
}

func (r *Requests) String() string {
	return fmt.Sprintf("%s PUTs a month (%.1f a second) and about as many GETs, costing %.2f",
		output.Thousands(r.PutsPerMonth), r.PutsPerSecond, r.CostPerMonth)
}
