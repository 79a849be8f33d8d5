module devices

go 1.27.0

require (
	github.com/coder/websocket v1.8.17
	github.com/eclipse/paho.golang v0.24.0
	github.com/mochi-mqtt/server/v2 v2.7.9
	golang.org/x/sys v0.51.0
)

require (
	github.com/gorilla/websocket v1.5.3 // indirect
	github.com/rs/xid v1.6.0 // indirect
	golang.org/x/net v0.65.0 // indirect
	gopkg.in/yaml.v3 v3.0.1 // indirect
)
