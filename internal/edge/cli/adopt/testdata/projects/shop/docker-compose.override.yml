version: "3.9"
services:
  db:
    environment: {DEBUG: "1"}
