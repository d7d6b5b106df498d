// A page that is opened from a directory may not load a worker from a file. The worker's source therefore arrives with
// the index in search/search_index.js, which the theme loads before it sends the first message.
if (location.protocol === "file:") {
  const NativeWorker = Worker;
  window.Worker = class extends EventTarget {
    postMessage(message) {
      if (!this.worker) {
        this.worker = new NativeWorker(URL.createObjectURL(new Blob([__searchWorker], { type: "text/javascript" })));
        this.worker.onmessage = ({ data }) => this.dispatchEvent(new MessageEvent("message", { data }));
      }
      this.worker.postMessage(message);
    }
  };
}

// The worker cannot see the page, but a search from a Korean page must find the Korean pages even for "MariaDB".
window.Worker = class extends Worker {
  postMessage(message) {
    super.postMessage({ ...message, language: document.documentElement.lang });
  }
};
