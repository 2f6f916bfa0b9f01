package prometheus

import (
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// scrapeTimeout limits a scrape, which normally takes milliseconds.
const scrapeTimeout = 10 * time.Second

// Handler returns the HTTP handler for scrapes. It is safe for concurrent use.
func (r *Registry) Handler() http.Handler {
	return promhttp.HandlerFor(r.Registry, promhttp.HandlerOpts{Timeout: scrapeTimeout, EnableOpenMetrics: true})
}
