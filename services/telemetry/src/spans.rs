//! Sending spans over OTLP, from a runtime of its own: a busy or blocked caller neither delays nor loses them.

use std::time::Duration;

use opentelemetry::trace::TracerProvider;
use opentelemetry::{Key, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{BatchConfigBuilder, BatchSpanProcessor, SdkTracerProvider};
use tokio::runtime::{Builder, Runtime};
use tracing::{Level, Metadata};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::registry::LookupSpan;

use crate::environment::{self, Wish};
use crate::watched::Watched;
use crate::{Error, Options, collector};

/// Long enough for a slow collector, short enough for a shutdown that somebody waits for.
const FINISH_WITHIN: Duration = Duration::from_secs(5);
/// Spans kept while the collector is slow; beyond it they are dropped, and counted by the library. About 20 MB.
const QUEUE_SPANS: usize = 32_768;
/// Per request; the collector's own limit is 4 MiB.
const BATCH_SPANS: usize = 2_048;
/// What a person who looks for a fresh trace will wait.
const SEND_EVERY: Duration = Duration::from_secs(1);
/// Our crates' targets begin so. Spans of the exporter's own HTTP/2 would feed on themselves.
const OURS: &str = "berth";
/// How the library calls a program that nobody named.
const UNKNOWN_SERVICE: &str = "unknown_service";

#[derive(Debug)]
pub(crate) struct Exporter {
    provider: SdkTracerProvider,
    runtime: Runtime,
}

#[derive(Default)]
pub(crate) struct Started {
    /// None = spans go nowhere.
    pub(crate) exporter: Option<Exporter>,
    /// Why not, though the environment wants them sent.
    pub(crate) trouble: Option<String>,
}

// === impl Started ===

impl Started {
    fn with(exporter: Exporter) -> Self {
        Self {
            exporter: Some(exporter),
            trouble: None,
        }
    }
}

// === impl Exporter ===

impl Exporter {
    /// To the endpoint that was given, else as the environment wishes. The collector need not be there yet.
    pub(crate) fn start(options: &Options) -> Result<Started, Error> {
        if environment::is_disabled() {
            return Ok(Started::default());
        }
        match &options.otlp_endpoint {
            Some(endpoint) if endpoint.is_empty() => Ok(Started::default()),
            Some(endpoint) => match Self::build(options, Some(endpoint)) {
                Ok(exporter) => Ok(Started::with(exporter)),
                Err(source) => Err(Error::Endpoint {
                    endpoint: endpoint.clone(),
                    source,
                }),
            },
            None => Ok(Self::wished(options)),
        }
    }

    /// The environment may be meant for other programs too: what is wrong with it stops none.
    fn wished(options: &Options) -> Started {
        let built = match environment::wish() {
            Wish::Nowhere => return Started::default(),
            Wish::To(endpoint) => Self::build(options, endpoint.as_deref()),
            Wish::Otherwise(reason) => Err(reason.into()),
        };
        built.map_or_else(
            |error| Started {
                exporter: None,
                trouble: Some(error.to_string()),
            },
            Started::with,
        )
    }

    fn build(
        options: &Options,
        endpoint: Option<&str>,
    ) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("berth-spans")
            .enable_all()
            .build()?;
        let connection = {
            let _inside = runtime.enter();
            let mut builder = SpanExporter::builder().with_tonic();
            if let Some(endpoint) = endpoint {
                builder = builder.with_endpoint(endpoint);
            }
            let is_plain = endpoint.is_none_or(|endpoint| endpoint.starts_with("http://"));
            let url = endpoint.filter(|endpoint| endpoint.contains("://"));
            if let Some((url, hosts_file)) = url.zip(options.hosts_file.as_deref()) {
                builder = builder.with_channel(collector::channel(url, hosts_file)?);
            } else if !is_plain {
                builder = builder.with_tls_config(environment::tls()?);
            }
            builder.build()?
        };
        let processor = BatchSpanProcessor::builder(Watched::new(connection))
            .with_batch_config(batches().build())
            .build();
        // Who samples, and how many, `OTEL_TRACES_SAMPLER` says; else all that begin here are recorded.
        let provider = SdkTracerProvider::builder()
            .with_span_processor(processor)
            .with_resource(resource(options))
            .build();
        Ok(Self { provider, runtime })
    }

    pub(crate) fn layer<S>(&self, options: &Options) -> impl Layer<S> + use<S>
    where
        S: tracing::Subscriber + for<'span> LookupSpan<'span> + Send + Sync,
    {
        let tracer = self.provider.tracer(options.service.clone());
        tracing_opentelemetry::layer()
            .with_tracer(tracer)
            .with_filter(filter_fn(wanted))
    }

    /// Sends what is left. The runtime goes on by itself, so this may be called on any thread.
    pub(crate) fn finish(self) -> Result<(), String> {
        let finished = self.provider.shutdown_with_timeout(FINISH_WITHIN);
        self.runtime.shutdown_background();
        finished.map_err(|error| error.to_string())
    }
}

/// Spans of every level, whatever the log lines' filter says: where nobody asked for traces, none of them is made.
/// Of the events beside them those that log lines show by default.
fn wanted(metadata: &Metadata<'_>) -> bool {
    let is_wanted = metadata.is_span() || *metadata.level() <= Level::INFO;
    is_wanted && metadata.target().starts_with(OURS)
}

/// Ours, where no `OTEL_BSP_*` says something else.
fn batches() -> BatchConfigBuilder {
    let mut batches = BatchConfigBuilder::default();
    let is_free = |name: &str| environment::value(name).is_none();
    if is_free("OTEL_BSP_MAX_QUEUE_SIZE") {
        batches = batches.with_max_queue_size(QUEUE_SPANS);
    }
    if is_free("OTEL_BSP_MAX_EXPORT_BATCH_SIZE") {
        batches = batches.with_max_export_batch_size(BATCH_SPANS);
    }
    if is_free("OTEL_BSP_SCHEDULE_DELAY") {
        batches = batches.with_scheduled_delay(SEND_EVERY);
    }
    batches
}

/// `OTEL_SERVICE_NAME` and `OTEL_RESOURCE_ATTRIBUTES`, and what they leave open.
fn resource(options: &Options) -> Resource {
    let said = Resource::builder().build();
    let is_open = |key: &'static str| {
        let value = said.get(&Key::from_static_str(key));
        value.is_none_or(|value| value.as_str().starts_with(UNKNOWN_SERVICE))
    };
    let mut builder = Resource::builder();
    if is_open("service.name") {
        builder = builder.with_service_name(options.service.clone());
    }
    if !options.instance.is_empty() && is_open("service.instance.id") {
        let instance = options.instance.clone();
        builder = builder.with_attribute(KeyValue::new("service.instance.id", instance));
    }
    builder.build()
}
