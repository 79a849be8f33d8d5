package proxy

// Withdraw cancels an attempt that has not started to connect. The attempt does not count as a try,
// and its node may be chosen again.
func (x *attempts) Withdraw() {
	x.Abandon()
	x.tried.History.Withdraw(&x.Attempt)
	x.Record.Tries = x.Attempt.Try
}

// AsksUpgrade reports whether the request may become a tunnel.
func (x *Exchange) AsksUpgrade() bool { return x.upgrade }
