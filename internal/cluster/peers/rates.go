package peers

import (
	"context"
	"time"

	"roost/internal/core"
	"roost/internal/core/choices"
	"roost/internal/traffic/rate"
)

// maxRateReports is the length of the queue of received reports. It holds a full tick of a dozen
// peers. Excess reports are dropped, and the next ones make up for them.
const maxRateReports = 256

type rateReport struct {
	from core.Incarnation
	rate.Report
}

// receiveDatagram handles a packet from another balancer. Gossip drops those from agents.
func (p *Peers) receiveDatagram(ctx context.Context, from core.Incarnation, topic string, body []byte) {
	switch topic {
	case rate.Topic:
		p.receiveRates(from, body)
	case choices.Topic:
		p.receiveChoices(from, body)
	default:
		p.receiveLoad(ctx, from, topic, body)
	}
}

func (p *Peers) receiveRates(from core.Incarnation, body []byte) {
	if p.o.Rates == nil || !p.o.Rates.Enabled() {
		return
	}
	r, err := rate.Decode(body)
	if err != nil {
		p.o.Log.Warn("failed to read a rate report", "incarnation", from.String(), "error", err)
		return
	}
	select {
	case p.rates <- rateReport{from, r}:
	default:
	}
}

// shareRates exchanges the totals of busy buckets with the other balancers until ctx is done. Its
// ticker runs only while some bucket is busy.
func (p *Peers) shareRates(ctx context.Context) {
	sharer, ticker := rate.NewSharer(p.o.Rates), time.NewTicker(rate.Interval)
	defer ticker.Stop()
	now := func() int64 { return int64(time.Since(p.o.RatesStart)) }
	for ticking := true; ; {
		var busy <-chan struct{}
		if !ticking {
			busy = p.o.Rates.Busy()
		}
		select {
		case <-ctx.Done():
			return
		case r := <-p.rates:
			sharer.Receive(r.from, r.Report, now())
		case <-busy:
			p.sendRates(sharer.Tick(now()))
		case <-ticker.C:
			p.sendRates(sharer.Tick(now()))
		}
		switch idle := sharer.Idle(); {
		case idle && ticking:
			ticker.Stop()
			ticking = false
		case !idle && !ticking:
			ticker.Reset(rate.Interval)
			ticking = true
		}
	}
}

func (p *Peers) sendRates(reports []rate.Report) {
	for _, r := range reports {
		if err := p.Cluster().Broadcast(rate.Topic, r.Encode()); err != nil {
			p.o.Log.Error("failed to send a rate report", "error", err)
		}
	}
}
