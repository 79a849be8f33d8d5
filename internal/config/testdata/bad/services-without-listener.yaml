services:
  shop: { command: node server.js, port: 3000 }
