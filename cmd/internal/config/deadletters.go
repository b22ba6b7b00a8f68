package config

import "time"

// DeadLetters holds the settings for recovering blocks that segment-writers failed to add.
type DeadLetters struct {
	// Interval is how often the bucket is searched for such blocks; 0 means never. The flag has Pyroscope's name.
	Interval time.Duration
}

func defaultDeadLetters() DeadLetters { return DeadLetters{Interval: 15 * time.Second} }

func (d *DeadLetters) settings() settings {
	return settings{
		{"metastore.index.dlq-recovery-check-interval", "DURATION",
			"how often to look for dead letters under dlq/, 1s or more; 0 for never",
			(*duration)(&d.Interval), noneOrBetween(d.Interval, time.Second, 24*time.Hour)},
	}
}
