exporters:
  collector:
    type: otlp_http
    endpoint: "http://10.79.0.9:8000/collect/otel"
signals:
  traces:
    exporters: collector
