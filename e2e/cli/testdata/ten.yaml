# A stack of ten services, on which tests and benchmarks count round trips.
name: ten

x-app: &app
  image: ${IMAGE}
  secrets: [token]
  configs: [settings]
  networks: [back]

services:
  web:
    <<: *app
    networks: [front, back]
    depends_on: [db]
  db:
    <<: *app
    volumes: ["data:/data"]
  app3: *app
  app4: *app
  app5: *app
  app6: *app
  app7: *app
  app8: *app
  app9: *app
  app10: *app

secrets:
  token: {environment: IMAGE}
configs:
  settings: {content: "level = 1"}
networks: {front: {}, back: {}}
volumes: {data: {}}
